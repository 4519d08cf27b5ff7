package call

import (
	"context"
	"errors"
	"sync"

	"fencepost/client/internal/clock"
	"fencepost/client/internal/retry"
)

// A hedge has the open attempts of one call. When an attempt is overdue, the next one starts beside
// it, and the first answer decides. They all carry one idempotency key, so a change is applied once.
// The zero value is ready for use; the call must close it.
type hedge struct {
	results chan hedgedResult
	ctx     context.Context // of all attempts
	cancel  context.CancelFunc
	closed  chan struct{}
	newest  *attempt // nil: none was started
	running sync.WaitGroup
}

type hedgedResult struct {
	from *attempt
	result
}

// close ends all attempts, and waits for them.
func (h *hedge) close() {
	if h.newest == nil {
		return
	}
	close(h.closed)
	h.cancel()
	h.running.Wait()
}

// startHedged runs an attempt in the background, and returns what cancels it. All attempts have the same ctx.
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

// sendHedged is sendPlain, except that a request that was sent stays open when it is overdue, for
// retry.MaxStretch times its timeout. So the result may be that of an earlier attempt.
func (c *call) sendHedged(ctx context.Context, a *attempt) result {
	overdueAfter := a.timeout
	a.overdueAfter = overdueAfter
	a.timeout *= retry.MaxStretch
	cancel := c.startHedged(ctx, a)
	timer := clock.NewTimer(overdueAfter)
	defer timer.Stop()
	var overdue error
	for {
		select {
		case r := <-c.hedge.results:
			// If a was cancelled below for being overdue, report the timeout, not the cancellation.
			if r.from == a && overdue != nil && errors.Is(r.Err, context.Canceled) {
				r.Err = overdue
			}
			inconclusive := r.Verdict == retry.Unavailable || r.Verdict == retry.Unknown
			if r.from == a || !inconclusive {
				return r.result
			}
		case <-timer.C:
			extended := timer.Extend()
			if extended {
				continue
			}
			c.markSilent(a)
			overdue = a.explainTimeout(Overdue(a.node, overdueAfter))
			if c.wasSent(a) {
				return failed(retry.Unknown, true, overdue)
			}
			cancel() // its result will say whether it was sent after all
		}
	}
}
