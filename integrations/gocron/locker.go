// Package gocron has one of several gocron schedulers run each job. A [Locker] chooses one for each
// run, an [Elector] one for all jobs.
package gocron

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"

	"fencepost/client"
	"fencepost/integrations/internal/leasename"
)

// answerTime is how long a scheduler tries to reach the cluster before a run, and after it.
const answerTime = 5 * time.Second

// A Locker has each run of a job made by one scheduler only. The lease of a run has the job's name, so
// applications that share a cluster need different names for their jobs. A name that no lease can have, such
// as "GET /api/", is made valid and gets a checksum.
type Locker struct {
	client *client.Client
	least  time.Duration
	opts   []client.AcquireOption

	mu   sync.Mutex // guards runs
	runs map[string]*client.Lease
}

var _ gocron.Locker = (*Locker)(nil)

// NewLocker makes a Locker for gocron.WithDistributedLocker. The clocks of the machines differ, so a
// scheduler may ask when another one has finished a short job already. To keep it from running the
// job again, each lease is held for at least this long. That must be less than the time between two runs,
// and at least twice the difference of the clocks.
func NewLocker(c *client.Client, least time.Duration, opts ...client.AcquireOption) *Locker {
	return &Locker{client: c, least: least, opts: opts, runs: make(map[string]*client.Lease)}
}

// Lock is called before each run. An error skips the run. In an outage, Lock gives up after half of the least
// time. Otherwise it could get the lease when another scheduler has made the same run already.
func (l *Locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	limit := answerTime
	if l.least > 0 {
		limit = min(limit, l.least/2)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	lease, err := l.client.Acquire(ctx, leasename.Of(job), l.opts...)
	if err != nil {
		logSkip(ctx, job, err)
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.runs[job] = lease
	return run{l, job, lease, time.Now().Add(l.least)}, nil
}

// logSkip reports why a run is skipped, unless that is normal: gocron drops the error.
func logSkip(ctx context.Context, name string, err error) {
	if !errors.Is(err, client.ErrHeld) && !errors.Is(ctx.Err(), context.Canceled) {
		slog.WarnContext(ctx, "skipping a run: acquiring its lease failed", "name", name, "error", err)
	}
}

// Lease is that of the newest run of a job in this process, or nil. The job writes with its token. Read it
// once, when the job begins: if the run loses its lease, a later call may return that of the next run.
func (l *Locker) Lease(job string) *client.Lease {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.runs[job]
}

// forget is for a run that has ended. The next one may have begun.
func (l *Locker) forget(r run) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.runs[r.job] == r.lease {
		delete(l.runs, r.job)
	}
}

type run struct {
	locker *Locker
	job    string
	lease  *client.Lease
	until  time.Time
}

// Unlock is called after the run.
func (r run) Unlock(ctx context.Context) error {
	r.locker.forget(r)
	if early := time.Until(r.until); early > 0 {
		time.AfterFunc(early, func() { r.release(ctx) })
		return nil
	}
	return r.release(ctx)
}

// release gives up after answerTime, since a singleton job can't run again before. The lease ends by its TTL then.
// gocron cancels the context when it shuts down, while jobs still run.
func (r run) release(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), answerTime)
	defer cancel()
	return r.lease.Release(ctx)
}
