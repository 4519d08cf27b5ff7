package partition

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"fencepost/client"
	"fencepost/client/internal/retry"
)

const (
	// headStart delays Finishing until the successor has probably queued. The release then grants
	// it the lease in the same log entry.
	headStart = 2 * quietTime
	// callAgainAfter is the pause after a function that returned nil unasked.
	callAgainAfter = time.Second
	// maxFailurePause bounds the backoff after failures. A call that lasts this long resets it.
	maxFailurePause = 30 * time.Second
)

// A task acquires one partition, and has the function work on it, while the partition is wanted.
type task struct {
	*worker
	index      int
	membership *membership
}

// run returns when wanted has ended, the function has returned, and the lease is released.
func (t task) run(wanted context.Context) {
	loop := retry.Loop{Backoff: retry.Backoff{First: time.Second, Max: maxFailurePause}}
	loop.Until(wanted, func() bool {
		l := t.acquire(wanted)
		if l == nil {
			return true
		}
		began := time.Now()
		t.hold(wanted, l)
		if time.Since(began) >= maxFailurePause {
			loop.ResetBackoff()
		}
		return false
	})
}

// acquire is nil once wanted has ended.
func (t task) acquire(wanted context.Context) (l *client.Lease) {
	loop := requestLoop()
	loop.Until(wanted, func() bool {
		var err error
		l, err = t.waitForLease(wanted)
		if err != nil {
			t.warn(wanted, "acquiring a partition failed", err, "partition", t.index)
		}
		return err == nil
	})
	return l
}

// waitForLease waits in the partition's queue. It returns neither a lease nor an error once wanted has ended.
func (t task) waitForLease(wanted context.Context) (*client.Lease, error) {
	for wanted.Err() == nil && t.acquires.enter(wanted) {
		l, err := t.group.client.Acquire(wanted, t.group.partitionLease(t.index), t.acquireOptions(client.Wait(t.acquireWait()))...)
		t.acquires.leave()
		switch {
		case err == nil && (t.membership.lease.Err() != nil || wanted.Err() != nil):
			// Without the membership, SetCount may have changed the layout before this grant.
			t.release(l)
			<-wanted.Done()
		case err == nil:
			return l, nil
		case permanent(err):
			t.membership.end(err)
		case !errors.Is(err, client.ErrHeld):
			return nil, err
		}
	}
	return nil, nil
}

// hold has the function work under the lease, and releases it. A function that overstays loses
// the lease, but is still waited for.
func (t task) hold(wanted context.Context, l *client.Lease) {
	p := &Partition{Lease: l, index: t.index, finishing: make(chan struct{})}
	ctx, cancel := context.WithCancelCause(l.Context())
	defer cancel(nil)
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		defer cancel(nil)
		t.call(wanted, workContext{ctx, l}, p)
	}()
	select {
	case <-ctx.Done():
	case <-wanted.Done():
		if closedWithin(ctx.Done(), headStart) {
			break
		}
		close(p.finishing)
		if !closedWithin(ctx.Done(), t.finishTimeout) {
			t.log.Warn("a partition's function did not finish in time", "partition", t.index, "timeout", t.finishTimeout)
			cancel(ErrFinishTimeout)
		}
	}
	if !closedWithin(returned, t.ttl/10) {
		t.log.Error("a partition's function runs on after its context has ended; releasing its lease", "partition", t.index)
	}
	t.release(l)
	<-returned
}

// call calls the function until it fails, or the partition is lost or no longer wanted.
func (t task) call(wanted, ctx context.Context, p *Partition) {
	err := errors.New("it called runtime.Goexit")
	defer func() {
		attrs := []any{"partition", t.index, "token", p.Token()}
		if panicked := recover(); panicked != nil {
			t.log.Error("a partition's function panicked", append(attrs, "panic", fmt.Sprint(panicked), "stack", string(debug.Stack()))...)
		} else if lost := p.Err(); errors.Is(lost, client.ErrLost) {
			t.log.Warn("partition lost", append(attrs, "error", lost)...)
		} else if err != nil {
			t.log.Error("a partition's function failed", append(attrs, "error", err)...)
		}
	}()
	for {
		if failed := t.work(ctx, p); failed != nil {
			err = failed
			return
		}
		select {
		case <-ctx.Done():
		case <-wanted.Done():
		case <-time.After(callAgainAfter):
		}
		if ctx.Err() != nil || wanted.Err() != nil {
			err = nil
			return
		}
	}
}

// workContext looks at the clocks in Err, as the lease's own context does. So a process that was
// paused sees its loss at once.
type workContext struct {
	context.Context
	lease *client.Lease
}

func (c workContext) Err() error {
	if c.Context.Err() == nil {
		_ = c.lease.Err() // cancels the context if the lease's time is up
	}
	return c.Context.Err()
}
