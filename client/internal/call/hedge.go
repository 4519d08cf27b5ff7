package call

import (
	"context"
	"errors"
	"sync"

	"fencepost/client/internal/clock"
	"fencepost/client/internal/retry"
)

// A hedge holds the open attempts of one call. A client can't tell a slow node from one that hangs. So when an attempt
// is overdue, it stays open while the next attempt starts, and the first answer decides the call. All attempts carry
// the same idempotency key, so a change is applied once.
//
// The zero value is ready for use. The call must close its hedge when it ends.
type hedge struct {
	results chan hedgedResult // each attempt sends its result here
	ctx     context.Context   // the parent of all attempts' contexts
	cancel  context.CancelFunc
	closed  chan struct{} // closed when nobody reads results any more
	newest  *attempt      // nil until the first attempt starts
	running sync.WaitGroup
}

// A hedgedResult is a result together with the attempt that it belongs to.
// The result has the attempt's verdict, and its answer or error.
type hedgedResult struct {
	from *attempt
	result
}

// close cancels all open attempts, and waits for their goroutines.
func (h *hedge) close() {
	if h.newest == nil {
		return
	}
	close(h.closed)
	h.cancel()
	h.running.Wait()
}

// startHedged runs attempt a in a goroutine, and returns a function that cancels only that attempt. Pass the same ctx
// for all attempts of a call: only the first one is used.
func (c *call) startHedged(ctx context.Context, a *attempt) context.CancelFunc {
	h := &c.hedge
	if h.newest == nil {
		h.results = make(chan hedgedResult)
		h.closed = make(chan struct{})
		h.ctx, h.cancel = context.WithCancel(ctx)
	}
	h.newest = a
	ctx, cancel := context.WithCancel(h.ctx)
	h.running.Go(func() {
		defer cancel()
		r := c.sendPlain(ctx, a)
		select {
		case h.results <- hedgedResult{a, r}:
		case <-h.closed:
		}
	})
	return cancel
}

// sendHedged starts attempt a, and waits for the first of three events: a ends, a is overdue, or an earlier attempt
// that is still open gets a conclusive answer. So the result may be that of an earlier attempt.
//
// If a is overdue and was sent, sendHedged returns the verdict Unknown (it may have been applied), so that the retry
// loop starts the next attempt. The request stays open meanwhile.
func (c *call) sendHedged(ctx context.Context, a *attempt) result {
	// The attempt's timeout now only says when it is overdue. The request is closed later, after a multiple of that
	// time.
	overdueAfter := a.timeout
	a.overdueAfter = overdueAfter
	a.timeout *= retry.MaxMultiplier
	cancel := c.startHedged(ctx, a)
	timer := clock.NewTimer(overdueAfter)
	defer timer.Stop()
	var overdue error // set once a is overdue
	for {
		select {
		case r := <-c.hedge.results:
			// If a was cancelled below for being overdue, report the timeout, not the cancellation.
			if r.from == a && overdue != nil && errors.Is(r.Err, context.Canceled) {
				r.Err = overdue
			}
			// Ignore an inconclusive result from an earlier attempt, since attempt a may still succeed.
			inconclusive := r.Verdict == retry.Unavailable || r.Verdict == retry.Unknown
			if r.from == a || !inconclusive {
				return r.result
			}
			c.noteFailure(ctx, &c.loop, r.from.node, r.from.began, r.Result) // a slow node may have said what is wrong
		case <-timer.C:
			// If this process itself was stalled, the answer may be waiting to be read, so allow a little more time.
			extended := timer.ExtendIfLate()
			if extended {
				continue
			}
			c.markSilent(a) // the next attempt goes to another node
			overdue = a.explainTimeout(OverdueError(a.node, overdueAfter))
			if c.wasSent(a) {
				return failed(retry.Unknown, requestSent, overdue)
			}
			// The request seems not to have been sent. Cancel it, and wait for its result, which tells for sure.
			cancel()
		}
	}
}
