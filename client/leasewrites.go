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

// writesBound is how long Release waits for the writes under its lease.
const writesBound = 5 * time.Second

// writes are those that are under way under a lease. They stop when it is lost, and
// may be finished when it is released.
type writes struct {
	inFlight sync.WaitGroup // is incremented only under the keeper's mutex, and only while the lease is held
	life     context.Context
	stop     context.CancelCauseFunc
}

// unsentWrite is the error of a write whose lease had ended already.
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
	k.expire(l, k.caller.Now())
	if l.ended != nil {
		return nil, nil, l.ended
	}
	l.writes.inFlight.Add(1)
	writeCtx, cancel := context.WithCancelCause(ctx)
	unbind := context.AfterFunc(l.writes.life, func() { cancel(context.Cause(l.writes.life)) })
	return writeCtx, func() { unbind(); cancel(nil); l.writes.inFlight.Done() }, nil
}

// mayWrite is why a write that has begun must not be sent (again); nil: it may be,
// since the lease is held, or its Release still waits.
func (l *Lease) mayWrite() error {
	if err := l.Err(); !errors.Is(err, ErrReleased) {
		return err
	}
	return context.Cause(l.writes.life)
}

// loseIfStale ends the lease if a write with its token was refused because the lease is gone. It returns the
// write's error, with the loss added. A token below a key's watermark may still hold its lease.
func (l *Lease) loseIfStale(err error) error {
	refusal, ok := errors.AsType[*Error](err)
	if !ok || refusal.Code != CodeStaleToken || refusal.Reason == ReasonBelowWatermark {
		return err
	}
	k := l.c.keeper
	k.mu.Lock()
	defer k.mu.Unlock()
	k.lose(l, l.lostError(cmp.Or(refusal.Reason, ReasonEnded)))
	if !isLost(l.ended) { // it is being released
		return err
	}
	return fmt.Errorf("%w; %w", err, l.ended)
}

// finishWrites waits for the writes under way, but not beyond the lease's time, and
// stops what is left of them.
func (l *Lease) finishWrites(ctx context.Context) {
	finished := make(chan struct{})
	go func() {
		l.writes.inFlight.Wait()
		close(finished)
	}()
	timer := time.NewTimer(min(writesBound, time.Until(l.Deadline())))
	defer timer.Stop()
	select {
	case <-finished:
	case <-timer.C:
	case <-ctx.Done():
	}
	l.writes.stop(ErrReleased)
	<-finished
}
