// Package retry has the client's only retry loop, and its only backoff.
//
// A call is one operation of the client, and an attempt is one sending of it. The caller passes a [Loop] a function
// that makes one attempt, and returns a [Result]. The result's [Verdict] says what that attempt did. The loop combines
// the verdicts of all attempts into an [Outcome], which says whether the call may have been applied, and decides
// whether and when to retry. The package knows nothing of HTTP or of particular nodes.
package retry

import (
	"context"
	"fmt"
	"time"

	"fencepost/internal/causes"
)

// The loop acts on these verdicts of an attempt:
//
//   - Answered: the call has succeeded.
//   - Refused: no attempt of the call was applied. The call ends.
//   - Rejected: this attempt was not applied, and a retry would fare no better. The call ends.
//   - Unavailable: this attempt was not applied. It is retried.
//   - Unknown: this attempt may have been applied. It is retried.
//
// A Result's other fields can override that. Temporary has a Refused or Rejected attempt retried. Next can demand an
// immediate retry (AtOnce), or forbid any (Never). Sent means that the request may have reached a node.

// Limits say when a loop stops retrying, apart from its context being done. Zero means no limit.
type Limits struct {
	// Wait is how long the call may block on purpose, as in a lease's queue. It is added to Patience and KeyLifetime.
	Wait time.Duration
	// Patience limits the retries of a call whose context has no deadline.
	Patience time.Duration
	// ConnectTimeout limits the retries of a call that has reached no node. It applies only after each node has had an
	// attempt, that is, after 1 + Loop.OtherNodes attempts.
	ConnectTimeout time.Duration
	// KeyLifetime limits the retries of a call that may have been applied. Later, the cluster may have
	// forgotten the idempotency key, and would apply the call again.
	KeyLifetime time.Duration
}

// A Loop runs the attempts of one call. The attempt function may change the loop's exported fields. A Loop is not safe
// for concurrent use.
type Loop struct {
	Backoff Backoff
	Limits  Limits
	// ReadOnly is true if the call changes nothing, so that its attempts never change Outcome.
	ReadOnly bool
	// OtherNodes is the number of other nodes that the call can try. The loop skips up to that many pauses, so that it
	// tries those nodes immediately. It skips a pause only after an attempt that was not sent, since that has put no
	// load on the cluster.
	OtherNodes int
	// Urgent lets the loop skip those pauses even after attempts that were sent. Lease renewals set it.
	Urgent bool
	// Check, if set, is called before each attempt. An error ends the call.
	Check func() error

	// Outcome says whether the call may have been applied so far. It is NotApplied, MaybeApplied, or
	// MaybeAppliedEarlier if only an earlier call with the same idempotency key may have been.
	Outcome  Outcome
	Attempts int // how many attempts were made
	// Causes has the failures to report if the loop gives up. The attempt function adds them.
	Causes causes.Recent

	began          time.Time // when Run was called
	skipped        int       // how many pauses were skipped
	sent           bool      // some attempt was sent
	outOfResources bool      // as in the Result of the last attempt
}

// Run makes attempts until one ends the call, or the loop gives up. It returns:
//
//   - nil, if an attempt has succeeded;
//   - the attempt's own error, if it was Refused or Rejected, and no attempt of this call may have been applied;
//   - an *Error in all other cases, such as when a limit is reached or ctx is done.
func (l *Loop) Run(ctx context.Context, attempt func() Result) error {
	l.began = time.Now()
	for {
		if cause := l.interrupted(ctx); cause != nil {
			return l.giveUp(cause)
		}
		// If the call may have been applied, stop before the cluster can forget its idempotency key.
		if l.Outcome != NotApplied && l.exceeded(l.Limits.KeyLifetime) {
			return l.giveUp(nil) // nil: neither the context nor Check is the cause
		}

		l.Attempts++
		result := attempt()
		if result.Verdict == Answered {
			return nil
		}
		l.record(result)

		switch {
		case result.Next == AtOnce: // retry without checking the patience, and without a pause
		case l.isFinal(ctx, result):
			return l.finalError(result)
		case result.Next == Never, l.outOfPatience(ctx), l.unreachable():
			return l.giveUp(nil)
		default:
			l.pause(ctx, result)
		}
	}
}

// RepeatUntil calls done until it returns true or ctx is done, with a pause after each false. It is for work that
// repeats whole calls, each of which has its own outcome. done is called at least once, even if ctx is already done.
func (l *Loop) RepeatUntil(ctx context.Context, done func() bool) {
	_ = l.Run(ctx, func() Result { // the caller gets any error through its done function
		if done() {
			return Result{Verdict: Answered}
		}
		return Result{Verdict: Unavailable, Sent: true} // with Sent, the loop skips a pause only if it is Urgent
	})
	if l.Attempts == 0 {
		done()
	}
}

// Elapsed returns how long the loop has been running.
func (l *Loop) Elapsed() time.Duration { return time.Since(l.began) }

// Overlap counts an additional attempt that the attempt function starts while an earlier one is still open. The earlier
// one is recorded as Unknown, since it may have been applied.
func (l *Loop) Overlap() {
	l.record(Result{Verdict: Unknown, Sent: true, Next: AtOnce})
	l.Attempts++
}

// ResetBackoff makes the next failure count as the first. It is for a call that has made progress.
func (l *Loop) ResetBackoff() {
	l.Backoff.Reset()
	l.skipped = 0
}

// record updates the loop's state after a failed attempt.
func (l *Loop) record(result Result) {
	if !l.ReadOnly {
		l.Outcome = l.Outcome.after(result.Verdict)
	}
	l.sent = l.sent || result.Sent
	l.outOfResources = result.OutOfResources
}

// interrupted returns the error of Check or of ctx, or nil if the loop may continue.
func (l *Loop) interrupted(ctx context.Context) error {
	if l.Check != nil {
		if err := l.Check(); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// isFinal reports whether the attempt was refused or rejected, and will not be retried. A temporary refusal or
// rejection is retried while the patience lasts.
func (l *Loop) isFinal(ctx context.Context, result Result) bool {
	if result.Verdict != Refused && result.Verdict != Rejected {
		return false
	}
	return !result.Temporary || result.Next == Never || l.outOfPatience(ctx)
}

// finalError returns the error of an attempt that was refused or rejected. If an earlier attempt may have been applied,
// that error would wrongly suggest that nothing changed, so finalError returns an *Error instead.
func (l *Loop) finalError(result Result) error {
	if l.Outcome == MaybeApplied {
		return &Error{Outcome: l.Outcome, Attempts: l.Attempts, Last: result.Err}
	}
	return result.Err
}

// giveUp returns the *Error that ends the loop. cause is the error of the context or of Check, or nil.
func (l *Loop) giveUp(cause error) error {
	return &Error{Outcome: l.Outcome, Attempts: l.Attempts, Last: l.Causes.Err(), Cause: cause}
}

// outOfPatience reports whether the patience is used up. If ctx has a deadline, the patience does not apply.
func (l *Loop) outOfPatience(ctx context.Context) bool {
	_, hasDeadline := ctx.Deadline()
	return !hasDeadline && l.exceeded(l.Limits.Patience)
}

// exceeded reports whether the call has taken longer than Limits.Wait plus limit. A limit of 0 is never exceeded. It
// subtracts limit from the elapsed time, because the sum could overflow.
func (l *Loop) exceeded(limit time.Duration) bool {
	return limit > 0 && l.Elapsed()-limit > l.Limits.Wait
}

// unreachable reports whether every node was tried, and none accepted a connection within the connect timeout.
func (l *Loop) unreachable() bool {
	if l.sent || l.Attempts <= l.OtherNodes || l.Limits.ConnectTimeout == 0 {
		return false
	}
	// A call that may still wait also waits for a resource, such as a file descriptor.
	if l.outOfResources && l.Elapsed() < l.Limits.Wait {
		return false
	}
	return l.Elapsed() >= l.Limits.ConnectTimeout
}

// pause sleeps for the backoff after a failed attempt, unless OtherNodes and Urgent allow an immediate retry.
func (l *Loop) pause(ctx context.Context, failure Result) {
	maySkip := l.Urgent || !failure.Sent
	if maySkip && l.skipped < l.OtherNodes {
		l.skipped++
		return
	}
	l.Backoff.sleep(ctx)
}

// An Error reports that a loop has stopped without an answer that decides the call.
type Error struct {
	Outcome  Outcome
	Attempts int
	Last     error // the most telling error of the recent attempts
	Cause    error // the error of the context or of Check, if one of them stopped the loop; otherwise nil
}

func (e *Error) Error() string {
	return fmt.Sprintf("no answer after %d attempts; cause: %v", e.Attempts, e.Last)
}

// Unwrap returns Cause. It does not expose Last, so that callers can't mistake the error of one attempt for the outcome
// of the whole call.
func (e *Error) Unwrap() error { return e.Cause }
