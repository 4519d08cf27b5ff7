// Package gocron makes sure that only one of several gocron schedulers runs each job. A [Locker] chooses a scheduler
// for each run. An [Elector] chooses one scheduler for all jobs.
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

// A Locker lets only one scheduler execute each run of a job. That scheduler holds a lease with the job's name, so
// applications that share a cluster need different names for their jobs.
//
// If a job's name is not a valid lease name, such as "GET /api/", its invalid parts are replaced or cut off, and a
// checksum is appended.
type Locker struct {
	client *client.Client
	least  time.Duration
	opts   []client.AcquireOption

	mu   sync.Mutex // guards runs
	runs map[string]*client.Lease
}

var _ gocron.Locker = (*Locker)(nil)

// NewLocker returns a Locker for gocron.WithDistributedLocker.
//
// least is the minimum time for which each run holds its lease. The machines' clocks differ, so one scheduler may start
// a run after another has already finished it. The lease must still be held then, or the job would run twice. Choose
// a value that is at least twice the difference between the clocks, and less than the time between two runs.
func NewLocker(c *client.Client, least time.Duration, opts ...client.AcquireOption) *Locker {
	return &Locker{client: c, least: least, opts: opts, runs: make(map[string]*client.Lease)}
}

// Lock acquires the job's lease. gocron calls it before each run, and skips the run on an error.
//
// If the cluster is unreachable, Lock gives up after five seconds, or after half of [NewLocker]'s minimum hold time if
// that is shorter and not zero. With a longer wait, it could get the lease after another scheduler has finished the
// same run.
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

// Lease returns the lease of the job's newest run in this process, or nil if that run has ended or there was none. The
// job writes with that lease's fencing token. Call Lease once, when the job begins: if the run loses its lease, a later
// call may return the lease of the next run.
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

// Unlock releases the lease. gocron calls it after the run. If the minimum hold time has not yet passed, Unlock returns
// immediately, and the release follows in the background.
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
