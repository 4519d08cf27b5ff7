package gocron

import (
	"context"
	"sync/atomic"

	"github.com/go-co-op/gocron/v2"

	"fencepost/client"
	"fencepost/integrations/internal/leasename"
)

// An Elector elects one of several schedulers as the leader, which runs all jobs until it fails or resigns.
type Elector struct {
	client *client.Client
	name   string
	opts   []client.AcquireOption

	asking chan struct{} // has room for one: jobs that start together need the same answer
	lease  atomic.Pointer[client.Lease]
}

var _ gocron.Elector = (*Elector)(nil)

// NewElector returns an Elector for gocron.WithDistributedElector. All schedulers that use the same lease name elect
// one leader among themselves.
func NewElector(c *client.Client, name string, opts ...client.AcquireOption) *Elector {
	return &Elector{client: c, name: leasename.Of(name), opts: opts, asking: make(chan struct{}, 1)}
}

// IsLeader returns nil if this scheduler is the leader. gocron calls it before each run, and skips the run on an error.
//
// On the leader, IsLeader sends no request. On any other scheduler, it tries to acquire the lease, for at most five
// seconds.
func (e *Elector) IsLeader(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	select {
	case e.asking <- struct{}{}:
		defer func() { <-e.asking }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if lease := e.Lease(); lease != nil && lease.Err() == nil {
		return nil
	}
	lease, err := e.client.Acquire(ctx, e.name, e.opts...)
	if err != nil {
		logSkip(ctx, e.name, err)
		return err
	}
	e.lease.Store(lease)
	return nil
}

// Lease returns the lease that this scheduler acquired most recently, or nil if it has never been the leader. A job
// writes with that lease's fencing token. Call Lease once, when the job begins: if the scheduler loses its leadership
// and regains it, Lease returns a different lease.
func (e *Elector) Lease() *client.Lease { return e.lease.Load() }

// Resign releases the lease, so that another scheduler can become the leader immediately. Call it after the scheduler
// has shut down.
func (e *Elector) Resign(ctx context.Context) error {
	if lease := e.Lease(); lease != nil {
		return lease.Release(ctx)
	}
	return nil
}
