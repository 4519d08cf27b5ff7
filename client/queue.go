package client

import (
	"context"
	"errors"
	"net/http"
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

// stand is Client.try, but a short call may go on a stream. And if the wait is longer than one attempt, it sends overlapping
// attempts until one is decided, or none is open. A grant may come on either of two
// attempts; it is the same lease, and its time counts from the attempt that brought it (P7).
func (c *Client) stand(ctx context.Context, limit time.Duration, n *endpoint, q *call, body []byte, o *OutcomeError, began time.Time) (*answer, verdict, bool, error) {
	if o.Attempts == 1 && !c.foreign && q.fitsStream(o.Key) { // a retry does without whatever has failed
		if t, taken := c.tryStream(ctx, n, q, o.Key); taken {
			return t.answer, t.verdict, t.sent, t.err
		}
	}
	if q.makePlain(); !q.poll {
		return c.try(ctx, limit, n, q, body, o.Key)
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results, open := make(chan tried, 2), 0
	send := func(n *endpoint, q call, body []byte, limit time.Duration) {
		open++
		running.Go(func() {
			a, v, sent, err := c.try(ctx, limit, n, &q, body, o.Key)
			results <- tried{a, v, sent, err}
		})
	}
	send(n, *q, body, limit)
	next := time.NewTimer(pollTime - pollOverlap)
	defer next.Stop()
	for {
		select {
		case r := <-results:
			if open--; open == 0 || r.verdict == answered || r.verdict == refused {
				return r.answer, r.verdict, r.sent, r.err
			}
		case <-next.C:
			if open > 1 { // the process was paused, and the older attempt has yet to notice
				next.Reset(pollOverlap)
				continue
			}
			o.Unknown, o.earlier, o.connected, q.queued = true, false, true, true
			body, limit, err := q.attempt(began, c.attempt)
			if err != nil {
				return nil, hopeless, true, err
			}
			o.Attempts++
			if send(c.pick(), *q, body, limit); q.poll {
				next.Reset(pollTime - pollOverlap)
			}
		}
	}
}

// turnedAway says that a waiter with a place has met a limit, perhaps because its last attempt still counts.
func (q *call) turnedAway(err error) bool {
	var e *Error
	return q.queued && errors.As(err, &e) && e.Status == http.StatusTooManyRequests
}
