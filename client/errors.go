package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"fencepost/client/internal/call"
	"fencepost/client/internal/events"
	"fencepost/client/internal/retry"
	"fencepost/client/internal/transport"
	"fencepost/httpapi/wire"
	"fencepost/internal/causes"
)

// The common reasons why the cluster refuses a call. Test for them with [errors.Is].
// For details and other reasons, use [errors.As] with an *[Error].
var (
	ErrHeld       = errors.New("lease is held")                // somebody else holds the lease
	ErrLost       = errors.New("lease is lost")                // the token no longer holds the lease
	ErrCancelled  = errors.New("acquire is cancelled")         // by Client.Cancel, or because its client was disconnected for too long
	ErrSlots      = errors.New("slots differ")                 // the lease is held with a different number of slots
	ErrStale      = errors.New("token is stale")               // the token is too old to write
	ErrNotIssued  = errors.New("token was never issued")       // the token did not come from this cluster
	ErrNotFound   = errors.New("not found")                    // there is no such lease, key or member
	ErrWrongLease = errors.New("key belongs to another lease") // only a token of that lease can change the key
	ErrMismatch   = errors.New("version differs")              // the condition of Write.If or Write.IfAbsent is not met
	ErrQuorum     = errors.New("quorum would be lost")         // without this member, the cluster would have no majority
	ErrCompacted  = errors.New("events are not kept any more") // read the current state, and watch from there
)

// The reasons why your own program has ended a lease.
var (
	ErrReleased = errors.New("lease was released") // by Lease.Release
	ErrClosed   = errors.New("client is closed")   // by Client.Close
)

// The outcomes of a call that got no answer. For details, use [errors.As] with an *[OutcomeError].
var (
	ErrUnavailable = errors.New("unavailable")     // nothing was changed
	ErrUnknown     = errors.New("outcome unknown") // the change may have been applied
)

// An Error says that the cluster has refused a call. Code says why. The fields from Holder to Oldest are
// set only for the codes that they apply to.
type Error struct {
	Status int    // the HTTP status
	Code   Code   // empty if the answer came from a proxy or another server
	Reason string // why a lease is lost or a token is stale, such as ReasonExpired
	Title  string // a summary, for people
	Detail string // an explanation, for people
	Field  string // the part of the request that is invalid

	Holder      string        // who holds the lease
	Token       uint64        // for ErrHeld, the holder's token (never write with it); otherwise the refused token
	LastToken   uint64        // the newest token of the lease
	Watermark   uint64        // the key refuses tokens below this
	Version     uint64        // the key's current version; 0 if it has no value
	Key         string        // for ErrWrongLease, the key that may not be written
	Lease       string        // for ErrWrongLease, the lease that owns the key, or else the token's lease
	OpIndex     *int          // which operation of a transaction was refused; nil if none in particular
	ExpiresIn   time.Duration // when the holder's lease ends, unless it is renewed
	Grace       time.Duration // for how much longer nobody can acquire the expired lease; see Grace
	QueueLength uint64        // how many wait for the lease
	Leader      string        // the URL of the leader, if the answering node knew it
	Node        string        // the name of the node that answered
	Oldest      uint64        // for ErrCompacted, the first index that can still be watched

	index uint64        // the index that the answer reflects; 0 if the node did not send it
	lag   time.Duration // for a stale read that found nothing, how long ago the node last had all changes

	cluster string // the id of the cluster that answered; empty if the answer did not have it
}

// Error returns the code and the explanation.
func (e *Error) Error() string {
	var b strings.Builder
	if e.Code == "" {
		fmt.Fprintf(&b, "HTTP status %d", e.Status)
	} else {
		b.WriteString(string(e.Code))
	}
	if e.Reason != "" && e.Detail == "" { // Detail says more than Reason, so Reason is only a fallback
		fmt.Fprintf(&b, " (%s)", e.Reason)
	}
	switch {
	case e.Detail != "":
		b.WriteString(": " + e.Detail)
	case e.Title != "":
		b.WriteString(": " + e.Title)
	case e.Code == "":
		b.WriteString(": " + http.StatusText(e.Status))
	}
	return b.String()
}

// Is reports whether target is the variable that stands for the code, such as [ErrHeld] for [CodeLeaseHeld].
func (e *Error) Is(target error) bool { return target != nil && target == sentinel(e.Code) }

// sentinel returns the error variable that stands for a code, or nil if the code has none.
func sentinel(code wire.Code) error {
	switch code {
	case wire.CodeLeaseHeld:
		return ErrHeld
	case wire.CodeLeaseLost:
		return ErrLost
	case wire.CodeCancelled:
		return ErrCancelled
	case wire.CodeSlotsDiffer:
		return ErrSlots
	case wire.CodeStaleToken:
		return ErrStale
	case wire.CodeTokenNotIssued:
		return ErrNotIssued
	case wire.CodeNotFound:
		return ErrNotFound
	case wire.CodeWrongLease:
		return ErrWrongLease
	case wire.CodeVersionMismatch:
		return ErrMismatch
	case wire.CodeLosesQuorum:
		return ErrQuorum
	case wire.CodeCompacted:
		return ErrCompacted
	case wire.CodeKeyExpired: // this attempt was not applied, an earlier one may have been
		return ErrUnknown
	}
	return nil
}

// An OutcomeError says that a call ended without an answer that decides it. It matches either [ErrUnknown]
// or [ErrUnavailable], never both. It also wraps what ended the call, such as [context.DeadlineExceeded].
type OutcomeError struct {
	Call string // describes the call, such as "acquire jobs/nightly"
	// Unknown says that the change may have been applied: by this call, or by an earlier one with the
	// same key from WithIdempotencyKey.
	Unknown  bool
	Attempts int // how many attempts were made
	// Key is the idempotency key of all attempts, or empty for a read. Repeat the call with
	// WithIdempotencyKey and this key to complete it, or to learn its result.
	Key string
	// Last is the most telling error of the last few attempts: a node's own answer if there was one, and
	// otherwise a failed connection.
	// errors.Is and errors.As don't see it, because one attempt does not tell the outcome of the call.
	Last error

	causeLink // has Last together with what the other attempts have shown

	// outcome is Unknown in more detail: nothing was applied, this call may have been applied, or only an earlier
	// call with the same idempotency key may have been.
	outcome          retry.Outcome
	cause            error // the error of the context or lease that ended the call; nil if neither did
	waitInterruption error // the context's error, if the context was done before the call's Wait had passed
	contextCause     error // context.Cause of the call's context; nil if the context was not done

	// cancelledWithLead is for Election.Run, which calls the application's function "lead" while it is the leader.
	// It is set if the call used lead's context, and the loss of the election's lease cancelled that context.
	// If Run is being stopped, it then does not report the error as a failure of lead.
	cancelledWithLead bool
}

// Error describes the call, its outcome and its cause. If the call was cancelled, or its context
// ended before its [Wait], the text begins with the context's error.
func (e *OutcomeError) Error() string {
	// interruption is the context's error if the context cut the Wait short or was cancelled, and otherwise nil.
	interruption := e.waitInterruption
	if e.cause == context.Canceled {
		interruption = e.cause
	}
	what := "unavailable, and nothing was changed"
	switch {
	case e.outcome == retry.MaybeAppliedEarlier:
		what = "no answer; this call changed nothing, but an earlier one with the same Idempotency-Key may have"
	case e.Unknown && e.waitInterruption != nil:
		what = "the wait was ended before a grant arrived; outcome unknown"
	case e.Unknown:
		what = "outcome unknown: it may have happened"
	case interruption != nil:
		what = "nothing was changed"
	case e.Key == "": // only reads have no idempotency key
		what = "unavailable"
	}
	s := fmt.Sprintf("%s: %s (attempts: %d)", e.Call, what, e.Attempts)
	if interruption != nil {
		s = fmt.Sprintf("%v: %s", interruption, s)
	}
	if cause := cmp.Or(causes.Of(e), e.Last); cause != nil {
		s += fmt.Sprintf("; cause: %v", cause) // at the end, because it may end in a URL or an id that users copy
	}
	return s
}

// Is matches [ErrUnknown] if Unknown is set, and otherwise [ErrUnavailable].
func (e *OutcomeError) Is(target error) bool {
	if e.Unknown {
		return target == ErrUnknown
	}
	return target == ErrUnavailable
}

// Unwrap returns the error of the context or lease that ended the call, or nil.
func (e *OutcomeError) Unwrap() error { return e.cause }

// callError converts an error of the internal packages to an error of this package. what names the call,
// such as "acquire jobs/nightly". It returns nil if err is nil.
func callError(what string, err error) error {
	if err == nil {
		return nil
	}
	what = abbreviate(what)
	switch e := err.(type) {
	case *call.Failure: // a call got no answer that decides it
		return newOutcomeError(what, e.Reason, e.Key)
	case *retry.Error: // the same, from a retry loop without an idempotency key, such as that of a watch
		return newOutcomeError(what, e, "")
	}
	return fmt.Errorf("%s: %w", what, attemptError(err))
}

// newOutcomeError converts the error of a retry loop that has given up. key is the call's idempotency key, or "".
func newOutcomeError(what string, e *retry.Error, key string) *OutcomeError {
	failure := &OutcomeError{
		Call:     what,
		Unknown:  e.Outcome != retry.NotApplied,
		Attempts: e.Attempts,
		Key:      key,
		outcome:  e.Outcome,
		cause:    e.Cause,
	}
	failure.setLast(attemptError(e.Last))
	return failure
}

// setLast sets Last, and the cause in the error's text, to a result of causes.Recent.
func (e *OutcomeError) setLast(cause error) {
	e.Last = causes.Bare(cause)
	causes.Set(&e.causeLink, cause)
}

// causeLink is an alias, so that a type can embed causes.Link without having an exported field.
type causeLink = causes.Link

// attemptError turns a node's refusal into an *Error. It returns other errors as they are.
func attemptError(err error) error {
	switch e := err.(type) {
	case *call.Refusal:
		return newError(e)
	case *causes.Summary: // the most telling error of several attempts
		converted := *e
		converted.Err = attemptError(e.Err)
		return &converted
	case *events.CompactedError: // a node has ended a watch, because it no longer keeps the next events
		return &Error{Status: http.StatusGone, Code: wire.CodeCompacted, Oldest: e.Oldest, Detail: e.Error()}
	}
	return err
}

func newError(r *call.Refusal) *Error {
	return &Error{
		Status:      r.Status,
		Code:        r.Code,
		Reason:      r.Reason,
		Title:       r.Title,
		Detail:      r.Detail,
		Field:       r.Field,
		Holder:      valueOrZero(r.Holder),
		Token:       cmp.Or(r.HolderToken, r.Token),
		LastToken:   valueOrZero(r.LastToken),
		Watermark:   valueOrZero(r.Watermark),
		Version:     valueOrZero(r.Version),
		Key:         r.Key,
		Lease:       r.Lease,
		OpIndex:     r.OpIndex,
		ExpiresIn:   duration(valueOrZero(r.ExpiresInMS)),
		Grace:       duration(valueOrZero(r.GraceMS)),
		QueueLength: valueOrZero(r.QueueLength),
		Leader:      r.Leader,
		Node:        r.Node,
		Oldest:      r.Oldest,
		index:       r.Index,
		lag:         r.Lag,
		cluster:     r.Cluster,
	}
}

// invalid returns the error for an argument that the client itself finds invalid. It looks like the cluster's refusal.
// field becomes Error.Field, and may be empty.
func invalid(field, format string, args ...any) error {
	status, title := wire.CodeInvalidRequest.HTTP()
	return &Error{Status: status, Code: wire.CodeInvalidRequest, Title: title, Field: field, Detail: fmt.Sprintf(format, args...)}
}

// withGiven adds to the cluster's refusal of a field, such as ttl_ms, the duration that the application gave for it.
// A bare number such as 30000 means nanoseconds in Go, which is a common mistake.
func withGiven(err error, field string, given time.Duration) error {
	if refusal, ok := errors.AsType[*Error](err); ok && refusal.Field == field {
		return fmt.Errorf("%w (the duration given is %s)", err, given)
	}
	return err
}

// abbreviate shortens a name that is too long for an error message.
func abbreviate(s string) string { return transport.Abbreviate(s) }

func valueOrZero[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}
