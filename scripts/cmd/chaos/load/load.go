//go:build linux

// Package load has the clients of a chaos run: the workers and watchers that run under every
// fault, and the holders, keepers and floods that some faults add.
package load

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/client"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

const (
	workers = 8
	probers = 2

	MinTTL       = time.Second
	MaxTTL       = 3 * time.Second
	CallBound    = 15 * time.Second // one call of a worker, with all its repetitions
	ProbeBound   = 400 * time.Millisecond
	AttemptBound = 500 * time.Millisecond
	probeEvery   = 25 * time.Millisecond
	pauseMax     = 60 * time.Millisecond // between rounds of a worker: the machine is the servers', too

	patientAttempt = 10 * time.Second // under load, a write waits for half a dozen slow flushes
	patientEvery   = 100 * time.Millisecond

	lightPause = 4 // by which a light load multiplies all pauses

	readBackBound = time.Minute
	repeatSample  = 100 // requests that are sent once more at the end
)

// A Load is everything that clients do to a cluster, from start to stop.
type Load struct {
	c     *testbed.Cluster
	rec   *check.Recorder
	light bool
	Acked *Acked
	end   context.CancelFunc
	done  sync.WaitGroup // workers
	seen  sync.WaitGroup // watchers: they see what the last writes did
	blind context.CancelFunc

	Calls atomic.Int64 // of workers
	Kept  atomic.Int64 // leases that workers had the client renew

	mu     sync.Mutex // guards what follows
	Failed []string   // calls of workers without an answer
	Lost   []string   // leases that were to be kept
	wrong  []string   // results of the busy client
	old    []past     // leases that were held once
	sent   []request  // that were acknowledged
}

// past is a token that was somebody's.
type past struct {
	name  string
	token uint64
}

// Acked notes acknowledged mutations as they come, for those who wait for one.
type Acked struct {
	rec    *check.Recorder
	Newest atomic.Int64 // start of the newest of them
	Count  atomic.Int64
}

// through passes exchanges on, to the recorder's transport.
func (a *Acked) through(next http.RoundTripper) http.RoundTripper { return &noting{a, next} }

type noting struct {
	a    *Acked
	next http.RoundTripper
}

func (t *noting) RoundTrip(q *http.Request) (*http.Response, error) {
	began := t.a.rec.Now()
	resp, err := t.next.RoundTrip(q)
	if err == nil && q.Method != http.MethodGet && resp.StatusCode == http.StatusOK {
		t.a.Count.Add(1)
		for {
			before := t.a.Newest.Load()
			if began <= before || t.a.Newest.CompareAndSwap(before, began) {
				break
			}
		}
	}
	return resp, err
}

func (t *noting) CloseIdleConnections() {
	if c, ok := t.next.(interface{ CloseIdleConnections() }); ok {
		c.CloseIdleConnections()
	}
}

// newWorker returns a worker whose exchanges are recorded, and that begins at the i-th node.
func (l *Load) newWorker(name string, i int, attempt time.Duration, t http.RoundTripper, r *rand.Rand) (*worker, error) {
	rt := l.Acked.through(l.rec.Transport(name, t))
	w := &worker{load: l, name: name, raw: l.c.Worker.Authorized(rt), r: r}
	var err error
	w.client, err = l.c.Worker.NewClient(l.c.Endpoints(i), rt, client.WithAttemptTimeout(attempt))
	if err != nil {
		return nil, err
	}
	if l.c.Secure {
		w.admin, err = l.c.Admin.NewClient(l.c.Endpoints(i), rt, client.WithAttemptTimeout(attempt))
		if err != nil {
			return nil, errors.Join(err, w.client.Close())
		}
	}
	return w, nil
}

// bothWays is a transport that sends half of the short requests on streams.
func bothWays(seed uint64, config *tls.Config) http.RoundTripper {
	return check.BothWays(&http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true, TLSClientConfig: config}, seed)
}

// sleep is a client's pause between two calls.
func (l *Load) sleep(ctx context.Context, d time.Duration) error {
	if l.light {
		d *= lightPause
	}
	return testbed.Sleep(ctx, d)
}

// Start begins all of it. A light load is slower, and the number of its keys is bounded.
func Start(c *testbed.Cluster, seed uint64, light bool) (*Load, error) {
	l := &Load{c: c, rec: c.Recorder, light: light, Acked: &Acked{rec: c.Recorder}}
	var ctx, sight context.Context
	ctx, l.end = context.WithCancel(context.Background())
	sight, l.blind = context.WithCancel(context.Background())
	shared := bothWays(seed, c.Worker.TLS) // so that a stream has several operations in flight
	begin := func(i int, name string, attempt time.Duration, loop func(*worker, context.Context)) error {
		t := shared
		if i >= workers { // they measure outages, each by itself
			t = bothWays(seed+uint64(i), c.Worker.TLS)
		}
		w, err := l.newWorker(name, i, attempt, t, rand.New(rand.NewPCG(seed, uint64(i)+1000)))
		if err != nil {
			return err
		}
		l.done.Go(func() {
			defer w.close()
			loop(w, ctx)
		})
		return nil
	}
	for i := range workers {
		if err := begin(i, fmt.Sprintf("w%d", i), AttemptBound, (*worker).work); err != nil {
			return nil, err
		}
	}
	for i := range probers {
		if err := begin(workers+i, fmt.Sprintf("probe%d", i), AttemptBound, (*worker).probe); err != nil {
			return nil, err
		}
	}
	if err := begin(workers+probers, "stale", AttemptBound, (*worker).goOnStale); err != nil {
		return nil, err
	}
	if err := begin(workers+probers+1, "patient", patientAttempt, (*worker).probePatiently); err != nil {
		return nil, err
	}
	if err := l.startBusyClient(ctx); err != nil {
		return nil, err
	}
	for i := range len(c.Nodes) + 1 {
		l.seen.Go(func() { watch(sight, c, fmt.Sprintf("watcher%d", i), i) })
	}
	return l, nil
}

// Progress waits for a mutation that began after an instant to be acknowledged.
func (l *Load) Progress(ctx context.Context, after int64) error {
	for l.Acked.Newest.Load() <= after {
		if err := testbed.Sleep(ctx, 10*time.Millisecond); err != nil {
			return fmt.Errorf("nothing that began later was acknowledged: %w", err)
		}
	}
	return nil
}

// Stop ends the load: what is under way is seen through, a sample of what was
// acknowledged is asked once more, and everything is read back.
func (l *Load) Stop() error {
	l.end()
	l.done.Wait()
	defer func() {
		l.blind()
		l.seen.Wait()
	}()
	w, err := l.newWorker(finalClient, 0, AttemptBound, bothWays(1, l.c.Worker.TLS), rand.New(rand.NewPCG(1, 1)))
	if err != nil {
		return err
	}
	defer w.close()
	ctx, cancel := context.WithTimeout(context.Background(), readBackBound)
	defer cancel()
	l.mu.Lock()
	sent := l.sent
	l.mu.Unlock()
	for _, i := range w.r.Perm(len(sent))[:min(len(sent), repeatSample)] {
		if ctx.Err() != nil {
			break // nothing answers: what follows says so
		}
		w.send(ctx, sent[i])
	}
	if err := w.readBack(ctx); err != nil {
		return err
	}
	return testbed.Sleep(ctx, time.Second) // watchers get what there is
}

// Abandon ends a load whose cluster is not there any more.
func (l *Load) Abandon() {
	l.end()
	l.blind()
	l.done.Wait()
	l.seen.Wait()
}

func (l *Load) fail(what string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.Failed = append(l.Failed, fmt.Sprintf("%s: %v", what, err))
}

// lose notes that a lease was not kept.
func (l *Load) lose(name string, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.Lost = append(l.Lost, fmt.Sprintf("%s: %v", name, err))
}

// remember keeps a token for the stale holder.
func (l *Load) remember(name string, token uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.old = append(l.old, past{name, token})
}

// anOld is a token that was somebody's, mostly a recent one.
func (l *Load) anOld(r *rand.Rand) (past, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.old) == 0 {
		return past{}, false
	}
	recent := l.old[max(0, len(l.old)-30):]
	return testbed.Pick(r, recent), true
}

// keep remembers a request that was acknowledged, to repeat it later.
func (l *Load) keep(q request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sent = append(l.sent, q)
}

func (l *Load) aSent(r *rand.Rand) (request, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.sent) == 0 {
		return request{}, false
	}
	return testbed.Pick(r, l.sent), true
}
