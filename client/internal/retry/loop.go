// Package retry has the client's only retry loop, and its only backoff.
//
// Whatever the client repeats is a function that makes one attempt and returns a [Verdict].
// A [Loop] adds the verdicts up to an [Outcome], and decides whether and when to try again.
// The package knows nothing of HTTP or of nodes.
package retry

import (
	"context"
	"fmt"
	"time"
)

// Limits say when a loop gives up, apart from the end of its context. Zero means no limit.
type Limits struct {
	// Wait is how long the call may take by design, as in a lease's queue. It is added to Patience and KeyLifetime.
	Wait time.Duration
	// Patience limits the retries of a call whose context has no deadline.
	Patience time.Duration
	// ConnectTimeout limits the retries of a call that has reached no node. Each spare node is tried first.
	ConnectTimeout time.Duration
	// KeyLifetime limits the retries of a call that may have been applied. Later, the cluster may have
	// forgotten the idempotency key, and would apply the call again.
	KeyLifetime time.Duration
}

// A Loop repeats the attempts of one call. An attempt may change the loop's fields.
// It is not safe for concurrent use.
type Loop struct {
	Backoff Backoff
	Limits  Limits
	// ReadOnly says that the call changes nothing, so its outcome is never in doubt.
	ReadOnly bool
	// Spare is how many other nodes there are. An attempt that was not sent has put no load on the
	// cluster, so that many of them are retried without a pause.
	Spare int
	// Urgent skips the first Spare pauses even after attempts that were sent.
	Urgent bool
	// Check, if set, is called before each attempt. An error ends the call.
	Check func() error

	// Outcome and Attempts describe the attempts so far.
	Outcome  Outcome
	Attempts int

	began   time.Time
	skipped int    // pauses
	last    Result // the last attempt that was sent; if there is none, the last attempt
}

// Run makes attempts until one succeeds, and then returns nil. If the call is refused, or is rejected
// while none of its attempts is in doubt, Run returns that attempt's error. Otherwise it returns an *Error.
func (l *Loop) Run(ctx context.Context, attempt func() Result) error {
	l.began = time.Now()
	for {
		if cause := l.interrupted(ctx); cause != nil {
			return l.giveUp(cause)
		}
		if l.Outcome != NotApplied && l.exceeded(l.Limits.KeyLifetime) {
			return l.giveUp(nil)
		}

		l.Attempts++
		result := attempt()
		if result.Verdict == Answered {
			return nil
		}
		if !result.Sent && ctx.Err() != nil && l.last.Err != nil {
			result.Err = l.last.Err // the end of ctx says less than the failure before it
		}
		l.record(result)

		switch {
		case result.Next == AtOnce:
		case l.isFinal(ctx, result):
			return l.finalError(result)
		case result.Next == Never, l.outOfPatience(ctx), l.unreachable():
			return l.giveUp(nil)
		default:
			l.pause(ctx, result)
		}
	}
}

// Until calls done until it returns true or ctx ends, with a pause after each failure. It is for work that
// repeats whole calls, and so has no outcome of its own. done is called at least once, even if ctx has ended.
func (l *Loop) Until(ctx context.Context, done func() bool) {
	_ = l.Run(ctx, func() Result { // done keeps its own error
		if done() {
			return Result{Verdict: Answered}
		}
		return Result{Verdict: Unavailable, Sent: true}
	})
	if l.Attempts == 0 {
		done()
	}
}

// Elapsed returns how long the loop has been running.
func (l *Loop) Elapsed() time.Duration { return time.Since(l.began) }

// Overlap counts an attempt that starts while an earlier one is still open, and so may have been applied.
func (l *Loop) Overlap() {
	l.record(Result{Verdict: Unknown, Sent: true, Next: AtOnce})
	l.Attempts++
}

// ResetBackoff makes the next failure count as the first. It is for a call that has made progress.
func (l *Loop) ResetBackoff() {
	l.Backoff.Reset()
	l.skipped = 0
}

func (l *Loop) record(result Result) {
	if !l.ReadOnly {
		l.Outcome = l.Outcome.after(result.Verdict)
	}
	switch {
	case result.Next == AtOnce: // its error is not worth reporting
		l.last.Sent = l.last.Sent || result.Sent
	// An earlier attempt found a node that doesn't speak TLS (NoTLS), and this one could not connect. Keep the earlier
	// error, which tells the user what to fix. A node that is merely down must not hide it, although a lack of
	// resources in this process (Local) may.
	case l.last.NoTLS && !result.Sent && !result.Local:
	case result.Sent || !l.last.Sent: // what a node said tells more than that another one is down
		l.last = result
	}
}

func (l *Loop) interrupted(ctx context.Context) error {
	if l.Check != nil {
		if err := l.Check(); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// isFinal reports whether an attempt was turned down for good.
func (l *Loop) isFinal(ctx context.Context, result Result) bool {
	if result.Verdict != Refused && result.Verdict != Rejected {
		return false
	}
	return !result.Temporary || result.Next == Never || l.outOfPatience(ctx)
}

// finalError returns the error of an attempt that was turned down, unless an earlier one may have been applied.
func (l *Loop) finalError(result Result) error {
	if l.Outcome == MaybeApplied {
		return &Error{Outcome: l.Outcome, Attempts: l.Attempts, Last: result.Err}
	}
	return result.Err
}

func (l *Loop) giveUp(cause error) error {
	return &Error{Outcome: l.Outcome, Attempts: l.Attempts, Last: l.last.Err, Cause: cause}
}

func (l *Loop) outOfPatience(ctx context.Context) bool {
	_, hasDeadline := ctx.Deadline()
	return !hasDeadline && l.exceeded(l.Limits.Patience)
}

// exceeded reports whether the call has taken longer than its wait plus a limit. It subtracts, because the sum can overflow.
func (l *Loop) exceeded(limit time.Duration) bool {
	return limit > 0 && l.Elapsed()-limit > l.Limits.Wait
}

// unreachable reports whether each node was tried, and none took a connection within the connect timeout.
func (l *Loop) unreachable() bool {
	if l.last.Sent || l.Attempts <= l.Spare || l.Limits.ConnectTimeout == 0 {
		return false
	}
	if l.last.Local && l.Elapsed() < l.Limits.Wait {
		return false
	}
	return l.Elapsed() >= l.Limits.ConnectTimeout
}

// pause sleeps for the backoff after a failed attempt, unless Spare and Urgent allow an immediate retry.
func (l *Loop) pause(ctx context.Context, failure Result) {
	if (l.Urgent || !failure.Sent) && l.skipped < l.Spare {
		l.skipped++
		return
	}
	l.Backoff.sleep(ctx)
}

// An Error says that a loop has given up without an answer that decides the call.
type Error struct {
	Outcome  Outcome
	Attempts int
	Last     error // of the last attempt that was sent; if there is none, of the last attempt
	Cause    error // of the context or of Check, if either has ended the loop
}

func (e *Error) Error() string {
	return fmt.Sprintf("no answer after %d attempts; last: %v", e.Attempts, e.Last)
}

// Unwrap returns Cause. It hides Last, because the fate of one attempt is not the outcome of the call.
func (e *Error) Unwrap() error { return e.Cause }
