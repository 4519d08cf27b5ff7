// This file has [Caller.Do], which package client calls for an operation such as a put or an acquire. Do chooses the
// idempotency key, and makes attempts until one decides the call, or the retry loop stops retrying.
//
// In this file, a name with "key" always means the idempotency key, never a key in the key-value store.
//
// Each attempt ends with one of these verdicts:
//
//   - Answered: the call has succeeded.
//   - Refused: no attempt of the call was applied, and the call ends.
//   - Rejected: this attempt was not applied, and a retry would fare no better.
//   - Unavailable: this attempt was not applied, and is retried.
//   - Unknown: this attempt may have been applied, and is retried.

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

// An Answer is a node's successful response (status 200) to a call.
type Answer struct {
	Index uint64        // the log index that the answer reflects; 0 if the node did not report it
	Lag   time.Duration // for a stale read, how far the node may be behind the cluster
	Sent  clock.Instant // the time just before the answered attempt was sent
	URL   string        // the base URL of the node that answered
	Key   string        // the call's idempotency key; "" for a read

	Cluster string // the cluster's id; "" if the node did not report it

	document any // points to the decoded body
}

// A Failure is the error of a call that has ended without an answer that decides it. Reason.Outcome tells whether the
// call may have been applied.
type Failure struct {
	Reason *retry.Error
	Key    string // the call's idempotency key; "" for a read
}

func (f *Failure) Error() string { return f.Reason.Error() }
func (f *Failure) Unwrap() error { return f.Reason }

// withKey wraps a *retry.Error in a *Failure that carries the idempotency key. It returns other errors unchanged.
func withKey(err error, key string) error {
	if gaveUp, ok := err.(*retry.Error); ok {
		return &Failure{gaveUp, key}
	}
	return err
}

// Malformed returns the Failure for an answer whose body the caller can't use. A proxy between the client and the node
// may have altered the body, so if the call was a change, its outcome is unknown. In the error's text, "not the API's"
// means that the answer is not one that a fencepost node would send.
func (a *Answer) Malformed(err error) error {
	reason := &retry.Error{Attempts: 1, Last: fmt.Errorf("answer is not the API's: %s: %w", a.URL, err)}
	if a.Key != "" { // only changes have an idempotency key
		reason.Outcome = retry.MaybeApplied
	}
	return &Failure{reason, a.Key}
}

// A result describes how an attempt has ended. Its answer is set only if the verdict is Answered.
type result struct {
	retry.Result
	answer Answer
}

// The values of failed's argument sent.
const (
	requestSent    = true // the request may have reached the node
	requestNotSent = false
)

// failed returns the result of a failed attempt.
func failed(verdict retry.Verdict, sent bool, err error) result {
	return result{Result: retry.Result{Verdict: verdict, Sent: sent, Err: err}}
}

// A call holds the state of one run of Do, across all its attempts.
type call struct {
	*Caller // the client's settings (Config), endpoints (Nodes), idempotency keys (Keys) and goroutines (Tasks)
	req     Request
	loop    retry.Loop
	key     string    // the idempotency key; "" for a read
	lane    wire.Lane // the lane that key belongs to; zero if the application supplied the key
	hedge   hedge     // the attempts that are still open while their retries run

	unanswered Unanswered // the nodes that have left an attempt unanswered

	// queued is set once a waiting acquire has sent its second request: a long wait is a series of overlapping
	// requests. From then on, the acquire is assumed to have a place in the queue.
	queued bool
	// tryWithoutWait is set while an acquire first asks without waiting, to learn whether it must queue. It does so
	// only if the application has set Request.OnQueue, a callback that runs before the acquire joins the queue.
	tryWithoutWait bool

	// sendOnce is set for a release or cancel whose context was already done. Such a call still sends its request once.
	sendOnce bool
}

// Do sends req, retries until the call is decided or a limit is reached, and decodes the answer's JSON body into
// document, which must be a pointer. The error is a *Refusal, a *Failure, or the reason why nothing was sent.
func (c *Caller) Do(ctx context.Context, req *Request, document any) (Answer, error) {
	call := &call{Caller: c, req: *req, loop: c.NewLoop(req.Wait)}
	call.req.document = document
	answer, err := call.runOrCleanUp(ctx)
	req.TimeoutMultiplier = call.req.TimeoutMultiplier // a later call with req keeps the timeouts that this call has lengthened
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

// run chooses the idempotency key, and runs the retry loop.
func (c *call) run(ctx context.Context) (Answer, error) {
	c.loop.ReadOnly = c.req.ReadOnly
	c.loop.Check = c.req.Check
	c.tryWithoutWait = c.req.OnQueue != nil
	switch {
	case c.req.ReadOnly: // a read needs no idempotency key
	case c.req.Key != "": // the application may have sent an earlier call with its own key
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
	// If Check stopped the call before its first attempt, report that nothing was sent.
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
	if c.mayUseStream(node) {
		r, usedStream := c.sendOnStream(ctx, node)
		if usedStream {
			return r
		}
	}
	if c.req.Wait > 0 {
		return c.longPoll(ctx, node)
	}
	a := c.newAttempt(node)
	// An acquire is not hedged (rule C18 in docs/reference/clients.md). Its timeouts are doubled instead.
	if c.req.isAcquire() || c.req.NoHedging || c.Config.NoRetry {
		return c.sendPlain(ctx, a)
	}
	return c.sendHedged(ctx, a)
}

// mayUseStream reports whether the next attempt may use the stream to node. A retry may not, since the stream may be
// the reason why the first attempt failed. Nor may any attempt if the application has replaced or wrapped the
// transport.
func (c *call) mayUseStream(node *endpoints.Endpoint) bool {
	return c.loop.Attempts == 1 && !c.Config.CustomTransport && !node.HTTP.Wrapped() && c.req.fitsStream()
}

// review adjusts the result of an attempt by what is known about the whole call, before the retry loop sees the result.
// It also prepares the next attempt, with longer timeouts or a new idempotency key where needed.
func (c *call) review(ctx context.Context, r retry.Result) retry.Result {
	// If the client timed out on an acquire, give the next attempt more time.
	endedAsPlanned := r.Next == retry.AtOnce // as one request of a long wait does
	if r.Verdict == retry.Unknown && !endedAsPlanned && c.req.isAcquire() {
		c.req.TimeoutMultiplier.DoubleIfTimedOut(r.Err)
	}
	refusal, isRefusal := r.Err.(*Refusal)
	// The try without waiting found the lease taken. Notify the application, and ask again, now with the wait.
	if isRefusal && c.tryWithoutWait && refusal.wouldQueue() && c.loop.Elapsed() < c.req.Wait {
		c.tryWithoutWait = false
		c.req.OnQueue()
		c.useLane(ctx, c.lane) // a new idempotency key, since the old one would get the same refusal again
		r.Next = retry.AtOnce
		return r
	}
	if !isRefusal || r.Verdict != retry.Rejected {
		return r
	}
	if isEndless(c.req.Wait) {
		c.RetryIfLostRoute(&r)
	}
	switch {
	// A 429 must not end the wait: the waiter's own previous request may still count against the node's limit.
	case c.queued && refusal.tooManyRequests():
		r.Verdict = retry.Unavailable
	// The idempotency key has expired, but no attempt was applied. So it is safe to start again in a new lane.
	case refusal.Code == wire.CodeKeyExpired && c.loop.Outcome == retry.NotApplied:
		newLaneHelps := c.Keys.NoteExpired(c.lane, c.key)
		if newLaneHelps {
			c.useLane(ctx, wire.Lane{})
			r.Next = retry.AtOnce
		}
	}
	return r
}

// useLane takes the next idempotency key of lane as the call's key. The zero Lane starts a new lane.
func (c *call) useLane(ctx context.Context, lane wire.Lane) {
	// The idempotency key must stay valid for as long as the call may be retried: the patience plus the wait, or until
	// the context's deadline. Patience and wait are each capped at Lifetime, the longest time for which one idempotency
	// key is used, because adding to Forever would overflow.
	retryFor := min(c.Config.Patience, idempotency.Lifetime) + min(c.req.Wait, idempotency.Lifetime)
	if deadline, ok := ctx.Deadline(); ok {
		retryFor = time.Until(deadline)
	}
	c.lane = lane
	key, askClock := c.Keys.Next(&c.lane, retryFor)
	c.key = key
	if askClock { // Keys has no recent reading of the cluster clock
		c.Tasks.Start(c.Caller.readClusterClock)
	}
}

// readClusterClock asks a node for the cluster clock, which Keys needs to give idempotency keys an expiry.
func (c *Caller) readClusterClock() {
	ctx, cancel := context.WithTimeout(c.Tasks.Context(), c.Config.AttemptTimeout)
	defer cancel()
	sent := time.Now()
	cluster, err := c.Nodes.Pick().Cluster(ctx)
	if err == nil {
		c.Keys.SetClock(cluster.ClockMS, sent)
	}
}
