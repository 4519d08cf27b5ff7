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
	benchValueBytes = 256
	benchTTL        = 10 * time.Minute // beyond the cell: no lease ends while it is measured
	callTimeout     = 10 * time.Second // the timeout of one request

	workAcquireRelease = "acquire-release"
	workRenew          = "renew"
	workWrite          = "write"
	workRead           = "read"
)

// Works are the names of the kinds of work.
func Works() []string {
	return []string{workAcquireRelease, workRenew, workWrite, workRead, workWatch, workHandOff, workExpiry}
}

// A worker does one operation at a time, on a lease and a key of its own.
type worker struct {
	api   *client.Client
	work  string
	name  string // of both
	ttl   time.Duration
	value []byte
	token uint64 // 0: it does not hold the lease
	watch *ownWatch
}

func newWorker(s benchSetup, api *client.Client, name string) *worker {
	return &worker{api: api, work: s.work, name: name, ttl: min(benchTTL+s.duration, 24*time.Hour), value: bytes.Repeat([]byte("v"), benchValueBytes)}
}

// prepare makes what the work works on.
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
		w.watch, err = openOwnWatch(ctx, w.api, w.name)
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
		_, err = w.api.Renew(ctx, w.name, w.token, 0)
	case workWrite:
		_, err = w.write(ctx)
	case workRead:
		_, err = w.api.Get(ctx, w.name)
	case workAcquireRelease:
		if w.token == 0 { // else the last release failed, and comes first
			err = w.acquire(ctx)
		}
		if err == nil {
			err = w.release(ctx)
		}
	}
	return time.Since(began), err
}

func (w *worker) grant(ctx context.Context, ttl, wait time.Duration) (token uint64, err error) {
	g, err := w.api.Grant(ctx, w.name, client.Holder("bench"), client.TTL(ttl), client.Wait(wait))
	if err != nil {
		return 0, err
	}
	return g.Token, nil
}

func (w *worker) acquire(ctx context.Context) (err error) {
	w.token, err = w.grant(ctx, w.ttl, 0)
	return err
}

func (w *worker) release(ctx context.Context) error {
	_, err := w.api.Release(ctx, w.name, w.token)
	if err == nil {
		w.token = 0
	}
	return err
}

func (w *worker) write(ctx context.Context) (version uint64, err error) {
	put, err := w.api.Put(ctx, w.name, w.value, client.Write{Token: w.token})
	if err != nil {
		return 0, err
	}
	return put.Version, nil
}

// cleanUp gives the lease back and deletes what the work has written. It goes on when ctx
// has been cancelled, as by Ctrl-C. A write may then still be under way: it comes too late,
// since the key is deleted under a new token.
func (w *worker) cleanUp(ctx context.Context) error {
	if w.watch != nil {
		w.watch.close()
	}
	if w.token == 0 {
		return nil
	}
	ctx = context.WithoutCancel(ctx)
	// Only these three works write a key. For the others, the release is all.
	if err := w.release(ctx); err != nil || !slices.Contains([]string{workWrite, workRead, workWatch}, w.work) {
		return err
	}
	if err := w.acquire(ctx); err != nil {
		return err
	}
	return w.remove(ctx)
}

// remove deletes the key, and gives the lease back.
func (w *worker) remove(ctx context.Context) error {
	_, err := w.api.Delete(ctx, w.name, client.Write{Token: w.token})
	return errors.Join(err, w.release(ctx))
}
