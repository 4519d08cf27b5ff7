// This file has [Caller.Do], which package client calls for an operation such as a put or an acquire.
// It chooses the idempotency key, and makes attempts until one decides the call, or the retry loop gives up.
//
//   - A call is one operation, with all its retries. An attempt is one try of it, at one node.
//   - A verdict says what an attempt's end means for the retry loop: see [retry.Verdict].
//   - "Key" always means the idempotency key, and never a key in the key-value store.
//   - A lane is a series of such keys, of which the cluster remembers only the latest: see [wire.Lane].
//   - To hedge is to keep an overdue attempt open beside its retry: see hedge.go.
//   - To stretch is to double the timeouts after the client has given up on an attempt: see [retry.Stretch].
//
// caller.go lists the kinds of attempt.

package call

import (
	"context"
	"fmt"
	"time"

	"fencepost/client/internal/clock"
	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/idempotency"
	"fencepost/client/internal/retry"
	"fencepost/httpapi/wire"
)

// An Answer is a node's 200.
type Answer struct {
	Index uint64        // of the log, that it reflects; 0: not told
	Lag   time.Duration // of a stale read
	Sent  clock.Instant // just before the answered attempt was sent
	URL   string        // of the node
	Key   string        // the call's idempotency key; "" for a read

	Cluster string // its id; "": not told

	document any // points to the decoded body
}

// A Failure says that a call has ended without an answer that decides it.
type Failure struct {
	Reason *retry.Error
	Key    string // the call's idempotency key; "" for a read
}

func (f *Failure) Error() string { return f.Reason.Error() }
func (f *Failure) Unwrap() error { return f.Reason }

// withKey turns the error of a loop that has given up into a *Failure.
func withKey(err error, key string) error {
	if gaveUp, ok := err.(*retry.Error); ok {
		return &Failure{gaveUp, key}
	}
	return err
}

// Malformed returns the Failure for a document that can't be used. Anything between the client
// and the node may have changed it, so the outcome of a change is unknown.
func (a *Answer) Malformed(err error) error {
	reason := &retry.Error{Attempts: 1, Last: fmt.Errorf("answer is not the API's: %s: %w", a.URL, err)}
	if a.Key != "" {
		reason.Outcome = retry.MaybeApplied
	}
	return &Failure{reason, a.Key}
}

// A result is how an attempt has ended. answer is set if the verdict is Answered.
type result struct {
	retry.Result
	answer Answer
}

func failed(verdict retry.Verdict, sent bool, err error) result {
	return result{Result: retry.Result{Verdict: verdict, Sent: sent, Err: err}}
}

// A call is the state of one Do.
type call struct {
	*Caller
	req    Request
	loop   retry.Loop
	key    string
	lane   wire.Lane // of key, unless that is the application's
	hedge  hedge
	queued bool // it has waited for so long that it surely has a place in the queue
	// tryWithoutWait is set while an acquire first asks without waiting, to learn whether it must queue. It does so
	// only if the application has set Request.OnQueue, a callback that runs before the acquire joins the queue.
	tryWithoutWait bool

	sendOnce bool // it is a clean-up whose context has ended
}

// Do sends a request until it is decided, and decodes the answer into document.
// The error is a *Refusal, a *Failure, or says why nothing was sent.
func (c *Caller) Do(ctx context.Context, req *Request, document any) (Answer, error) {
	call := &call{Caller: c, req: *req, loop: c.NewLoop(req.Wait)}
	call.req.document = document
	answer, err := call.runOrCleanUp(ctx)
	req.Stretch = call.req.Stretch
	if err == nil {
		answer.copyTo(document)
	}
	// Reuse the lane, unless the call ended in a Failure. A Failure gives its idempotency key to the application, for a
	// retry or a cancel, and the lane's next idempotency key would invalidate it.
	if _, keyExposed := err.(*Failure); !keyExposed {
		c.Keys.ReturnLane(call.lane)
	}
	return answer, err
}

func (c *call) run(ctx context.Context) (Answer, error) {
	c.loop.ReadOnly = c.req.ReadOnly
	c.loop.Check = c.req.Check
	c.tryWithoutWait = c.req.OnQueue != nil
	switch {
	case c.req.ReadOnly:
	case c.req.Key != "":
		c.key = c.req.Key
		c.loop.Outcome = retry.MaybeAppliedEarlier
	default:
		c.useLane(ctx, c.Keys.TakeLane())
	}

	defer c.hedge.close()
	var last result
	err := c.Retry(ctx, &c.loop, func(node *endpoints.Endpoint) retry.Result {
		last = c.attempt(ctx, node)
		reviewed := c.review(ctx, last.Result)
		if c.isLastAttempt(reviewed) { // only ever true with sendOnce
			reviewed.Next = retry.Never
		}
		return reviewed
	})
	if c.loop.Attempts == 0 && c.req.Check != nil {
		if reason := c.req.Check(); reason != nil {
			return Answer{}, fmt.Errorf("not sent: %w", reason)
		}
	}
	last.answer.Key = c.key
	return last.answer, withKey(err, c.key)
}

// attempt chooses the kind of the next attempt, and makes it.
func (c *call) attempt(ctx context.Context, node *endpoints.Endpoint) result {
	// A retry does not use the stream, which may be what has failed.
	if c.loop.Attempts == 1 && !c.Config.CustomTransport && !node.HTTP.Wrapped() && c.req.fitsStream() {
		r, usedStream := c.sendOnStream(ctx, node)
		if usedStream {
			return r
		}
	}
	if c.req.Wait > 0 {
		return c.longPoll(ctx, node)
	}
	a := c.newAttempt(node)
	// An acquire is not hedged, because an older node may cancel a delivered grant when a repeat of its
	// request is abandoned. Its timeouts are stretched instead.
	if c.req.isAcquire() || c.req.NoLateAnswer || c.Config.NoRetry {
		return c.sendPlain(ctx, a)
	}
	return c.sendHedged(ctx, a)
}

// review applies what only the whole call knows to the result of an attempt.
func (c *call) review(ctx context.Context, r retry.Result) retry.Result {
	if r.Verdict == retry.Unknown && r.Next != retry.AtOnce && c.req.isAcquire() {
		c.req.Stretch.After(r.Err)
	}
	refusal, isRefusal := r.Err.(*Refusal)
	// The try without waiting found the lease taken. Notify the application, and ask again, now with the wait.
	if isRefusal && c.tryWithoutWait && refusal.wouldQueue() && c.loop.Elapsed() < c.req.Wait {
		c.tryWithoutWait = false
		c.req.OnQueue()
		c.useLane(ctx, c.lane) // the last key would get the same refusal again
		r.Next = retry.AtOnce
		return r
	}
	if !isRefusal || r.Verdict != retry.Rejected {
		return r
	}
	if c.req.Wait > Forever/2 {
		c.AwaitRoute(&r)
	}
	switch {
	case c.queued && refusal.busy(): // the waiter's previous request may still count against a limit
		r.Verdict = retry.Unavailable
	case refusal.Code == wire.CodeKeyExpired && c.loop.Outcome == retry.NotApplied:
		// A new lane helps unless the refused idempotency key had no expiry, and was the first of its lane.
		newLaneHelps := c.Keys.Expired(c.lane, c.key)
		if newLaneHelps {
			c.useLane(ctx, wire.Lane{})
			r.Next = retry.AtOnce
		}
	}
	return r
}

// useLane makes the next key of a lane the key of the call.
func (c *call) useLane(ctx context.Context, lane wire.Lane) {
	// Both are capped, because Forever plus anything would overflow.
	retryFor := min(c.Config.Patience, idempotency.Lifetime) + min(c.req.Wait, idempotency.Lifetime)
	if deadline, ok := ctx.Deadline(); ok {
		retryFor = time.Until(deadline)
	}
	c.lane = lane
	key, askClock := c.Keys.Next(&c.lane, retryFor)
	c.key = key
	if askClock {
		c.Tasks.Start(c.Caller.readClusterClock)
	}
}

func (c *Caller) readClusterClock() {
	ctx, cancel := context.WithTimeout(c.Tasks.Context(), c.Config.AttemptTimeout)
	defer cancel()
	sent := time.Now()
	cluster, err := c.Nodes.Pick().Cluster(ctx)
	if err == nil {
		c.Keys.SetClock(cluster.ClockMS, sent)
	}
}
