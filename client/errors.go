package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"fencepost/httpapi/wire"
)

// What became of a call. Test with errors.Is.
var (
	ErrHeld       = errors.New("lease is held")                // somebody else holds it
	ErrLost       = errors.New("lease is lost")                // the token no longer holds it
	ErrCancelled  = errors.New("acquire is cancelled")         // by Cancel, or its client was away for too long
	ErrSlots      = errors.New("slots differ")                 // the live lease has other slots
	ErrStale      = errors.New("token is stale")               // the fence refused the write (P4)
	ErrNotIssued  = errors.New("token was never issued")       // refused, and no watermark moved (P6)
	ErrNotFound   = errors.New("not found")                    // no such lease, key or member
	ErrWrongLease = errors.New("key belongs to another lease") // and only a token of that lease can change it (P16)
	ErrMismatch   = errors.New("version differs")              // if-version or if-absent did not hold
	ErrQuorum     = errors.New("quorum would be lost")         // a member stays, because the rest could not go on without it
	ErrCompacted  = errors.New("events are not kept any more") // a watch has to start again from a list

	ErrReleased = errors.New("lease was released") // by this program, with Lease.Release
	ErrClosed   = errors.New("client is closed")   // so it keeps no lease any more

	// ErrUnavailable: no attempt was answered, and surely none was applied.
	ErrUnavailable = errors.New("unavailable")
	// ErrUnknown: no attempt was answered, and one may have been applied.
	ErrUnknown = errors.New("outcome unknown")
)

// Error is the cluster's refusal. Fields are zero where the code has no use for
// them; what each code carries is in the API's description.
type Error struct {
	Status int // of HTTP
	Code   wire.Code
	Reason string // for lease_lost and stale_token: why
	Title  string
	Detail string // for people
	Field  string // of the request, for invalid_request

	Holder      string        // that has the lease
	Token       uint64        // of the holder, or of the request that was refused
	LastToken   uint64        // newest one issued for the lease
	Watermark   uint64        // of the key
	Version     uint64        // of the key; 0: no such key
	Key         string        // for wrong_lease: that may not be written
	Lease       string        // for wrong_lease: that the key, or else the token, belongs to
	OpIndex     *int          // which operation of a transaction; nil: none in particular
	ExpiresIn   time.Duration // of that holder
	Grace       time.Duration // left of a grace, in which nobody is granted the lease
	QueueLength uint64        // how many wait for it
	Leader      string        // URL, if the node that answered knew it
	Node        string        // that answered
	Oldest      uint64        // for compacted: the first index that can be watched from

	index uint64 // that the answer reflects; 0: not told
}

func (e *Error) Error() string {
	var b strings.Builder
	if e.Code == "" {
		fmt.Fprintf(&b, "HTTP status %d", e.Status)
	} else {
		b.WriteString(string(e.Code))
	}
	if e.Reason != "" && e.Detail == "" { // which tells more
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

// Is makes the sentinels of this package match the codes that they stand for.
func (e *Error) Is(target error) bool { return target != nil && target == sentinel(e.Code) }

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

// maxShown is how much of a name or URL an error repeats. It has room for every name that
// the cluster takes.
const maxShown = 1 << 10

// brief is the beginning of a text that is too long for an error.
func brief(s string) string {
	if len(s) <= maxShown {
		return s
	}
	return fmt.Sprintf("%s... (%d bytes)", strings.ToValidUTF8(s[:maxShown], ""), len(s))
}

// OutcomeError says that a call was not answered before its context ended, or in
// its only attempt. It is ErrUnknown if an attempt may have been applied, also one of an
// earlier call with the same key (WithIdempotencyKey), else ErrUnavailable, and never both. It also is what ended the call, such as
// context.DeadlineExceeded.
type OutcomeError struct {
	Call     string // such as "acquire jobs/nightly"
	Unknown  bool
	Attempts int
	// Key is the Idempotency-Key of all attempts: repeat the call with
	// WithIdempotencyKey to learn, or complete, its outcome. "" for reads.
	Key string
	// Last is how the last attempt that reached a node failed, or, if there was none, the
	// last attempt. It is not unwrapped: what one attempt
	// met is not the outcome of the call.
	Last  error
	cause error

	connected bool // an attempt reached a node
	earlier   bool // Unknown, but only because of earlier calls with this key
}

// useKey sets the caller's own key, under which an earlier call may have been applied.
func (e *OutcomeError) useKey(ctx context.Context) {
	e.Key, _ = ctx.Value(keyInContext{}).(string)
	e.Unknown, e.earlier = e.Key != "", e.Key != ""
}

func (e *OutcomeError) Error() string {
	what := "unavailable, and nothing was changed"
	switch {
	case e.earlier:
		what = "no answer; this call changed nothing, but an earlier one with the same Idempotency-Key may have"
	case e.Unknown:
		what = "outcome unknown: it may have happened"
	case e.Key == "": // a read
		what = "unavailable"
	}
	s := fmt.Sprintf("%s: %s (attempts: %d)", e.Call, what, e.Attempts)
	if e.Last != nil {
		s += fmt.Sprintf("; last: %v", e.Last) // nothing follows: it may end in a URL or an id that is copied
	}
	return s
}

// Is matches ErrUnknown or ErrUnavailable.
func (e *OutcomeError) Is(target error) bool {
	if e.Unknown {
		return target == ErrUnknown
	}
	return target == ErrUnavailable
}

func (e *OutcomeError) Unwrap() error { return e.cause }
