package bench

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"fencepost/client"
)

const (
	valueBytes  = 256              // the size of each value that is written
	benchTTL    = 10 * time.Minute // a worker's TTL is this plus the cell's duration, to outlast the cell
	callTimeout = 10 * time.Second // the timeout of one request

	workAcquireRelease = "acquire-release"
	workRenew          = "renew"
	workWrite          = "write"
	workRead           = "read"
)

// These are arguments of requests.
const (
	noWait  time.Duration = 0 // an acquire fails at once if the lease is held
	keepTTL time.Duration = 0 // a renewal uses the lease's current TTL
)

// Works returns the names of all works. The last three measure delays:
//   - watch: from sending a write until its event arrives;
//   - hand-off: from sending a release until the next waiter has the lease;
//   - expiry: from the end of a lease's TTL until the lease is free.
func Works() []string {
	return []string{workAcquireRelease, workRenew, workWrite, workRead, workWatch, workHandOff, workExpiry}
}

// A worker does one operation at a time, on a lease and a key of its own.
type worker struct {
	client *client.Client
	work   string
	name   string // the name of both the lease and the key
	ttl    time.Duration
	value  []byte
	token  uint64    // 0 if the worker does not hold the lease
	watch  *ownWatch // a watch on the worker's key; nil except for workWatch
}

func newWorker(s cellSetup, api *client.Client, name string) *worker {
	// The cluster allows no TTL above 24 hours.
	return &worker{client: api, work: s.work, name: name, ttl: min(benchTTL+s.duration, 24*time.Hour), value: bytes.Repeat([]byte("v"), valueBytes)}
}

// prepare sets up what the work needs before the measurement: the lease, and a key to read or a watch.
func (w *worker) prepare(ctx context.Context) error {
	if w.work == workAcquireRelease || w.work == workExpiry {
		return nil
	}
	err := w.acquire(ctx)
	switch {
	case err != nil:
	case w.work == workRead:
		_, err = w.write(ctx)
	case w.work == workWatch:
		w.watch, err = openOwnWatch(ctx, w.client, w.name)
	}
	return err
}

// operate does the work once, and returns its latency.
func (w *worker) operate(ctx context.Context) (took time.Duration, err error) {
	began := time.Now()
	switch w.work {
	case workExpiry:
		return w.expire(ctx)
	case workHandOff:
		return w.handOff(ctx)
	case workWatch:
		err = w.writeAndAwaitEvent(ctx)
	case workRenew:
		_, err = w.client.Renew(ctx, w.name, w.token, keepTTL)
	case workWrite:
		_, err = w.write(ctx)
	case workRead:
		_, err = w.client.Get(ctx, w.name)
	case workAcquireRelease:
		if w.token == 0 { // otherwise the last release failed, and only the release is repeated
			err = w.acquire(ctx)
		}
		if err == nil {
			err = w.release(ctx)
		}
	}
	return time.Since(began), err
}

// grant acquires the worker's lease without starting renewals, and returns the token. It doesn't change w.token.
func (w *worker) grant(ctx context.Context, ttl, wait time.Duration) (token uint64, err error) {
	g, err := w.client.Grant(ctx, w.name, client.Holder("bench"), client.TTL(ttl), client.Wait(wait))
	if err != nil {
		return 0, err
	}
	return g.Token, nil
}

func (w *worker) acquire(ctx context.Context) (err error) {
	w.token, err = w.grant(ctx, w.ttl, noWait)
	return err
}

func (w *worker) release(ctx context.Context) error {
	_, err := w.client.Release(ctx, w.name, w.token)
	if err == nil {
		w.token = 0
	}
	return err
}

func (w *worker) write(ctx context.Context) (version uint64, err error) {
	put, err := w.client.Put(ctx, w.name, w.value, client.Write{Token: w.token})
	if err != nil {
		return 0, err
	}
	return put.Version, nil
}

// cleanUp releases the lease, and deletes the key if the work has written one. It does so even if ctx was cancelled,
// as by Ctrl-C. A write may then still be in flight. So cleanUp acquires the lease again, and deletes the key under
// the new token, which makes the cluster refuse that late write.
func (w *worker) cleanUp(ctx context.Context) error {
	if w.watch != nil {
		w.watch.close()
	}
	if w.token == 0 {
		return nil
	}
	ctx = context.WithoutCancel(ctx)
	wroteKey := slices.Contains([]string{workWrite, workRead, workWatch}, w.work)
	if err := w.release(ctx); err != nil || !wroteKey {
		return err
	}
	if err := w.acquire(ctx); err != nil {
		return err
	}
	return w.deleteAndRelease(ctx)
}

// deleteAndRelease deletes the key, and releases the lease.
func (w *worker) deleteAndRelease(ctx context.Context) error {
	_, err := w.client.Delete(ctx, w.name, client.Write{Token: w.token})
	return errors.Join(err, w.release(ctx))
}
