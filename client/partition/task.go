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
	// When a partition moves, its old owner waits for headStart before it asks the Func to finish. By then the new owner
	// has probably queued for the lease, so the log entry that releases the lease also grants it to the new owner.
	// quietTime is how long workers wait after a change of the members before they compute their new shares.
	headStart = 2 * quietTime
	// callAgainAfter is the pause before a Func is called again, if it returned nil without being asked to finish.
	callAgainAfter = time.Second
	// maxFailurePause is the longest backoff after a Func has failed. Holding the lease for this long resets the backoff.
	maxFailurePause = 30 * time.Second
)

// A task acquires the lease of one partition, and runs the application's Func under it.
//
// Its methods take a context named wanted, which is cancelled when the worker no longer wants the partition: the
// partition has left the worker's share, or the membership has ended.
type task struct {
	*worker
	index      int         // the partition's number
	membership *membership // the worker's slot in the members' lease, under which the partition was assigned
}

// run acquires the partition and works on it, and starts again after each failure or loss.
// It returns once wanted is done, the Func has returned, and the lease is released.
func (t task) run(wanted context.Context) {
	loop := retry.Loop{Backoff: retry.Backoff{First: time.Second, Max: maxFailurePause}}
	loop.RepeatUntil(wanted, func() bool {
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

// acquire returns the partition's lease, and retries after errors. It returns nil if wanted is done first.
func (t task) acquire(wanted context.Context) (l *client.Lease) {
	loop := requestLoop()
	loop.RepeatUntil(wanted, func() bool {
		var err error
		l, err = t.waitForLease(wanted)
		if err != nil {
			t.warn(wanted, "acquiring a partition failed", err, "partition", t.index)
		}
		return err == nil
	})
	return l
}

// waitForLease queues for the partition's lease with a series of short waits, each under a second. A worker may have
// only a few acquires in flight, so each must first enter the semaphore t.acquires. Short waits let the worker's other
// tasks take turns. It returns nil, nil if wanted is done first.
func (t task) waitForLease(wanted context.Context) (*client.Lease, error) {
	for wanted.Err() == nil && t.acquires.enter(wanted) {
		l, err := t.group.client.Acquire(wanted, t.group.partitionLease(t.index), t.acquireOptions(client.Wait(t.acquireWait()))...)
		t.acquires.leave()
		switch {
		case err == nil && (t.membership.lease.Err() != nil || wanted.Err() != nil):
			// The lease was granted, but the membership has ended, or the partition is no longer wanted. Without a
			// membership the lease must not be used, because SetCount may have changed the layout before this grant.
			t.release(l)
			<-wanted.Done() // the end of the membership cancels wanted, too
		case err == nil:
			return l, nil
		case isPermanent(err):
			t.membership.end(err) // stops the worker, and cancels wanted
		case !errors.Is(err, client.ErrHeld): // ErrHeld only means that this short wait has timed out
			return nil, err
		}
	}
	return nil, nil
}

// hold runs the Func under the lease l, and then releases l. When wanted is done, it asks the Func to finish, and
// cancels the Func's context after the finish timeout. If the Func keeps running after its context is cancelled,
// hold releases the lease anyway, but still waits for the Func to return.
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
	case <-ctx.Done(): // the lease is lost, or the Func has failed
	case <-wanted.Done():
		// If ctx is done during the head start, skip the finishing.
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

// call calls the Func repeatedly, until it fails, or the partition is lost or no longer wanted.
// It logs a failure, a panic or a loss.
func (t task) call(wanted, ctx context.Context, p *Partition) {
	err := errors.New("it called runtime.Goexit") // every normal return overwrites this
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

// A workContext is the context of a Func. Its Err method checks the lease's deadline, as Lease.Context does.
// So a process that was paused sees the loss immediately.
type workContext struct {
	context.Context
	lease *client.Lease
}

func (c workContext) Err() error {
	if c.Context.Err() == nil {
		_ = c.lease.Err() // cancels the context if the lease's deadline has passed
	}
	return c.Context.Err()
}
