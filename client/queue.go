package client

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"fencepost/httpapi/wire"
)

const (
	// longestWait is the most that the cluster lets a request wait.
	longestWait = wire.MaxWaitMS * time.Millisecond
	// pollTime is how long one attempt of a longer wait stays open. Proxies take a request
	// that is silent for 30 or 60 seconds as a sign that the node is dead.
	pollTime = 25 * time.Second
	// pollOverlap is how long before the end of such an attempt the next is sent, under the
	// same key. So the waiter is never disconnected, and keeps its place under any --waiter-grace.
	pollOverlap = 3 * time.Second
)

// tried is the result of Client.try.
type tried struct {
	answer  *answer
	verdict verdict
	sent    bool
	err     error
}

// standing is an open attempt of a wait.
type standing struct {
	token  string
	end    context.CancelFunc
	result tried // once it has ended
}

// stand is Client.try, but a short call may go on a stream, and other calls than acquires are hedged. If the wait is longer than one attempt, it sends overlapping
// attempts until one is decided, or none is open. A grant may come on either of two
// attempts; it is the same lease, and its time counts from the attempt that brought it (P7).
// A wait also moves to a new token in that way, since a node ends it when it drops the old one.
func (c *Client) stand(ctx context.Context, h *hedge, limit time.Duration, n *endpoint, q *call, body []byte, o *OutcomeError, began time.Time) (*answer, verdict, bool, error) {
	if o.Attempts == 1 && !c.foreign && q.fitsStream(o.Key) { // a retry does without whatever has failed
		if t, taken := c.tryStream(ctx, n, q, o.Key); taken {
			return t.answer, t.verdict, t.sent, t.err
		}
	}
	follows := q.wait > 0 && c.files.token != nil && !c.once
	q.makePlain()
	if q.op != wire.StreamOpAcquire && !q.prompt && !c.once {
		t := c.tryHedged(ctx, h, limit, n, q, o.Key)
		return t.answer, t.verdict, t.sent, t.err
	}
	if !q.poll && !follows {
		return c.try(ctx, limit, n, q, body, o.Key)
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var open []*standing // the older first
	ended := make(chan *standing, 2)
	next := time.NewTimer(pollTime - pollOverlap)
	defer next.Stop()
	send := func(n *endpoint, q call, body []byte, limit time.Duration) {
		ctx, end := context.WithCancel(ctx)
		s := &standing{token: c.credentials(ctx).token, end: end}
		open = append(open, s)
		running.Go(func() {
			defer end()
			r := &s.result
			r.answer, r.verdict, r.sent, r.err = c.try(ctx, limit, n, &q, body, o.Key)
			ended <- s
		})
		if next.Stop(); q.poll {
			next.Reset(pollTime - pollOverlap)
		}
	}
	send(n, *q, body, limit)
	var look <-chan time.Time
	if follows {
		look = time.Tick(rereadEvery)
	}
	for {
		select {
		case s := <-ended:
			open = slices.DeleteFunc(open, func(other *standing) bool { return other == s })
			if r := s.result; len(open) == 0 || r.verdict == answered || r.verdict == refused {
				return r.answer, r.verdict, r.sent, r.err
			}
			continue
		case <-look:
			if len(open) > 1 && open[0].token != open[1].token { // the newer one was not refused
				open[0].end()
			}
			if len(open) > 1 || open[0].token == c.credentials(ctx).token {
				continue
			}
		case <-next.C:
			if len(open) > 1 { // the process was paused, and the older attempt has yet to notice
				next.Reset(pollOverlap)
				continue
			}
		}
		o.Unknown, o.earlier, o.connected, q.queued = true, false, true, true
		body, limit, err := q.attempt(began, c.attempt)
		if err != nil {
			return nil, hopeless, true, err
		}
		o.Attempts++
		send(c.pick(), *q, body, limit)
	}
}

// turnedAway says that a waiter with a place has met a limit, perhaps because its last attempt still counts.
func (q *call) turnedAway(err error) bool {
	var e *Error
	return q.queued && errors.As(err, &e) && e.Status == http.StatusTooManyRequests
}

// withdrawn says that a node has taken a revoked waiter out of its queue. That settles all earlier attempts.
func withdrawn(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Reason == wire.ReasonCancelled
}
