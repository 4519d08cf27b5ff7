package gocron

import (
	"context"
	"sync/atomic"

	"github.com/go-co-op/gocron/v2"

	"fencepost/client"
	"fencepost/integrations/internal/leasename"
)

// An Elector has one scheduler run all jobs, until it fails or resigns.
type Elector struct {
	client *client.Client
	name   string
	opts   []client.AcquireOption

	asking chan struct{} // has room for one: jobs that start together need the same answer
	lease  atomic.Pointer[client.Lease]
}

var _ gocron.Elector = (*Elector)(nil)

// NewElector makes an Elector for gocron.WithDistributedElector. The schedulers that name the same
// lease have one leader.
func NewElector(c *client.Client, name string, opts ...client.AcquireOption) *Elector {
	return &Elector{client: c, name: leasename.Of(name), opts: opts, asking: make(chan struct{}, 1)}
}

// IsLeader is called before each run. An error skips the run. The leader asks nobody, the others try to
// become the leader. It takes five seconds at most.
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

// Lease is that of this scheduler as the leader; nil if it has never led. Jobs write with its token. Read it
// once, when the job begins: a scheduler that leads again has another lease.
func (e *Elector) Lease() *client.Lease { return e.lease.Load() }

// Resign lets another scheduler lead at once. Call it when the scheduler has shut down.
func (e *Elector) Resign(ctx context.Context) error {
	if lease := e.Lease(); lease != nil {
		return lease.Release(ctx)
	}
	return nil
}
