package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"fencepost/client/internal/call"
)

// This file ties the writes of Lease.Guard and Lease.Txn to their lease. No write starts after the lease has ended.
// A loss cancels the writes in flight immediately, whereas a release first gives them time to finish.
// The keeper is the part of the client that renews leases. Its mutex guards l.endCause, which is nil while the lease l
// is held, and then says why it ended.

// finishWritesTimeout is how long Release waits at most for the writes in flight under its lease.
const finishWritesTimeout = 5 * time.Second

// writes tracks the writes that are in flight under one lease.
type writes struct {
	inFlight sync.WaitGroup  // is incremented only under the keeper's mutex, and only while the lease is held
	ctx      context.Context // is cancelled when the writes must stop: at a loss, or when Release stops waiting
	cancel   context.CancelCauseFunc
}

// unsentWrite is the error of a write that was not sent, because its lease had already ended.
type unsentWrite struct {
	leaseErr     error // why the lease ended
	contextCause error // context.Cause of the write's context; nil if the context was not done

	// cancelledWithLead is set if the write used the context that Election.Run gives to the leader's function, and the
	// loss of the election's lease has cancelled that context. The function endedWithLead computes it.
	cancelledWithLead bool
}

func (e unsentWrite) Error() string { return "not sent: " + e.leaseErr.Error() }
func (e unsentWrite) Unwrap() error { return e.leaseErr }

// doUnderLease sends the write req, with retries, and decodes the answer into document. It stops when the lease l ends.
// If l is nil, it makes an ordinary call. what names the call in errors.
func (c *Client) doUnderLease(ctx context.Context, l *Lease, what string, req *call.Request, document any) error {
	if l == nil {
		_, err := c.do(ctx, what, req, document)
		return err
	}
	writeCtx, done, err := l.beginWrite(ctx)
	if err != nil {
		return callError(what, unsentWrite{err, context.Cause(ctx), endedWithLead(ctx)})
	}
	defer done()
	req.Check = l.mayWrite
	_, err = c.do(writeCtx, what, req, document)
	if failure, ok := err.(*OutcomeError); ok {
		// c.do has computed this field from writeCtx, which a loss always cancels. Compute it from the caller's ctx.
		failure.cancelledWithLead = endedWithLead(ctx)
	}
	return err
}

// beginWrite registers a write as in flight, or returns an error if the lease has ended. writeCtx is a child of ctx
// that is also cancelled when the lease's writes must stop. The caller must call done after the write.
func (l *Lease) beginWrite(ctx context.Context) (writeCtx context.Context, done func(), err error) {
	k := l.c.keeper
	k.mu.Lock()
	defer k.mu.Unlock()
	k.loseIfExpired(l, k.caller.Now())
	if l.endCause != nil {
		return nil, nil, l.endCause
	}
	l.writes.inFlight.Add(1)
	writeCtx, cancel := context.WithCancelCause(ctx)
	unbind := context.AfterFunc(l.writes.ctx, func() { cancel(context.Cause(l.writes.ctx)) })
	done = func() {
		unbind()
		cancel(nil)
		l.writes.inFlight.Done()
	}
	return writeCtx, done, nil
}

// mayWrite is called before each attempt of a write. It returns nil if the attempt may be sent: the lease is held,
// or Release is still waiting for the writes in flight. Otherwise it returns why the lease ended.
func (l *Lease) mayWrite() error {
	if err := l.Err(); !errors.Is(err, ErrReleased) { // the lease is held (nil) or lost
		return err
	}
	return context.Cause(l.writes.ctx) // released: nil until Release stops waiting
}

// loseIfStale takes the error of a write under this lease. If the cluster refused the token because the lease has
// ended, loseIfStale marks the lease as lost, and returns err with the *LostError added. Otherwise it returns err.
// A token that is only below a key's watermark may still hold its lease, so that refusal is not a loss.
func (l *Lease) loseIfStale(err error) error {
	refusal, ok := errors.AsType[*Error](err)
	if !ok || refusal.Code != CodeStaleToken || refusal.Reason == ReasonBelowWatermark {
		return err
	}
	k := l.c.keeper
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lose(l, l.lostError(cmp.Or(refusal.Reason, ReasonEnded)))
	if !isLost(l.endCause) { // the application had already released the lease
		return err
	}
	return fmt.Errorf("%w; %w", err, l.endCause)
}

// finishWrites waits for the writes in flight, until finishWritesTimeout has passed, the lease's deadline is reached,
// or ctx is done. Then it cancels the remaining writes, and waits for them to return.
func (l *Lease) finishWrites(ctx context.Context) {
	finished := make(chan struct{})
	go func() {
		l.writes.inFlight.Wait()
		close(finished)
	}()
	timer := time.NewTimer(min(finishWritesTimeout, time.Until(l.Deadline())))
	defer timer.Stop()
	select {
	case <-finished:
	case <-timer.C:
	case <-ctx.Done():
	}
	l.writes.cancel(ErrReleased)
	<-finished
}
