package client

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"
)

// maxStretch is how many times the attempt timeout a slow answer may take. It also bounds
// the open attempts of a call.
const maxStretch = 4

// hedge has the open attempts of one call. When an attempt is overdue, the next one starts beside
// it, and the first answer decides. They all carry one key, so a change is applied once (P11).
// The zero value is ready for use; the call must close it.
type hedge struct {
	results chan hedgedResult
	life    context.Context // of all attempts
	end     context.CancelFunc
	closed  chan struct{}
	started int
	running sync.WaitGroup
}

type hedgedResult struct {
	attempt int // its number
	tried
}

// close ends all attempts, and waits for them.
func (h *hedge) close() {
	if h.started == 0 {
		return
	}
	close(h.closed)
	h.end()
	h.running.Wait()
}

// start runs an attempt in the background, and returns what cancels it. All attempts have the same ctx.
func (h *hedge) start(ctx context.Context, try func(context.Context) tried) context.CancelFunc {
	if h.started == 0 {
		h.results = make(chan hedgedResult)
		h.closed = make(chan struct{})
		h.life, h.end = context.WithCancel(ctx)
	}
	h.started++
	number := h.started
	ctx, cancel := context.WithCancel(h.life)
	h.running.Go(func() {
		defer cancel()
		select {
		case h.results <- hedgedResult{number, try(ctx)}:
		case <-h.closed:
		}
	})
	return cancel
}

// tryHedged is Client.try, except that an attempt that has been sent stays open beyond the limit.
// The result may be that of an earlier attempt of the call.
func (c *Client) tryHedged(ctx context.Context, h *hedge, limit time.Duration, n *endpoint, q *call, key string) tried {
	var connected atomic.Bool
	connected.Store(c.foreign)
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	cancel := h.start(ctx, func(ctx context.Context) (t tried) {
		t.answer, t.verdict, t.sent, t.err = c.try(httptrace.WithClientTrace(ctx, trace), maxStretch*limit, n, q, q.body, key)
		return t
	})
	overdue := time.NewTimer(limit)
	defer overdue.Stop()
	var timeout error
	for {
		select {
		case r := <-h.results:
			newest := r.attempt == h.started
			if newest && timeout != nil && errors.Is(r.err, context.Canceled) {
				r.err = timeout
			}
			if newest || r.verdict == answered || r.verdict == refused || r.verdict == hopeless {
				return r.tried
			}
		case <-overdue.C:
			c.left(n, true)
			timeout = noAnswerWithin(n, limit)
			if connected.Load() {
				return tried{nil, maybe, true, timeout}
			}
			cancel() // its result says whether it has left after all
		}
	}
}

func noAnswerWithin(n *endpoint, limit time.Duration) error {
	return fmt.Errorf("no answer from %s within %s: %w", n.base, limit.Round(time.Millisecond), context.DeadlineExceeded)
}

// stretch lengthens the timeouts of what is not hedged: watches and backups, whose answers stay open, and
// acquires, since a node may cancel a delivered grant when a repeat of its request is abandoned.
type stretch struct {
	doublings int
}

func (s stretch) of(timeout time.Duration) time.Duration { return timeout << s.doublings }

// after doubles the timeouts if the client has given up on an attempt.
func (s *stretch) after(err error) {
	silent := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) || errors.Is(err, errNoAnswer)
	if silent && 1<<s.doublings < maxStretch {
		s.doublings++
	}
}
