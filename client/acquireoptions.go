package client

import (
	"maps"
	"math"
	"time"

	"fencepost/client/internal/call"
	"fencepost/client/internal/retry"
	"fencepost/httpapi/wire"
)

// An AcquireOption says how to acquire a lease. Durations are rounded up to whole milliseconds.
// An invalid value makes the call fail with an *[Error] that has [CodeInvalidRequest].
type AcquireOption func(*acquisition) error

// An acquisition has the options and the state of one call of Acquire or Grant. If that call loses its place in the
// lease's queue, it queues again with the same acquisition.
type acquisition struct {
	wire.AcquireRequest
	ttl, grace    time.Duration // as the application gave them, for error messages
	wait          time.Duration // how long to wait for the lease; may be longer than one request can ask for in WaitMS
	marginTooLong bool          // the client's margin is at least the TTL, so every grant is lost on arrival

	// multiplier lengthens the attempts' timeouts after slow answers. It is kept when the call queues again.
	// Otherwise a waiter that lost its place to a timeout would lose each new place in the same way.
	multiplier retry.TimeoutMultiplier

	began time.Time  // when Acquire was called
	hooks *hookQueue // queues the calls of the application's Hooks for this lease; nil unless Hooks.Waiting may be called
}

// TTL sets how long the lease lasts after its last renewal: from 100 ms to 24 hours, and 10 seconds by default.
// That is how long others wait if the holder dies, and how long the holder can survive an outage of the cluster.
func TTL(d time.Duration) AcquireOption {
	return func(a *acquisition) error {
		if d <= 0 {
			return invalid("ttl_ms", "a TTL must be positive, not %s", d) // ttl_ms is the field's name in the HTTP API
		}
		a.ttl = d
		a.TTLMS = milliseconds(d)
		return nil
	}
}

// Forever is a [Wait] without a limit.
const Forever time.Duration = math.MaxInt64

// Wait sets how long to wait for a lease that somebody else holds. By default, the call does not wait.
// Waiters get the lease in the order in which they came. They keep their place if a connection breaks, or a node fails.
//
// Make the wait a few seconds shorter than the deadline of your context. Then [ErrHeld] means that the lease is held,
// and an *[OutcomeError] that the cluster is down. Otherwise the deadline ends the wait, and you get [ErrUnknown]
// even if the cluster is up and the lease is merely held.
func Wait(d time.Duration) AcquireOption {
	return func(a *acquisition) error {
		if d < 0 {
			return invalid("wait_ms", "a wait must not be negative, as %s is", d)
		}
		a.waitFor(d)
		return nil
	}
}

// waitFor sets the wait to d. The request itself asks for no more than the cluster allows, five minutes.
func (a *acquisition) waitFor(d time.Duration) {
	a.wait = d
	a.WaitMS = milliseconds(min(d, call.LongestWait))
}

// Holder sets a label of up to 256 bytes that shows people who holds the lease. The default is the host name,
// the process id and a random part. The label is not an identity: two processes with the same label are two holders.
func Holder(label string) AcquireOption {
	return func(a *acquisition) error {
		if label == "" {
			return invalid("holder", "a holder must not be empty")
		}
		a.Holder = label
		return nil
	}
}

// Slots makes the lease a semaphore with n slots, so that up to n holders can have it at once.
// The default is 1, an exclusive lease. All holders of a lease must ask for the same number.
func Slots(n uint64) AcquireOption {
	return func(a *acquisition) error {
		if n == 0 {
			return invalid("slots", "a lease has at least one slot")
		}
		a.AcquireRequest.Slots = n
		return nil
	}
}

// Take sets how many of the lease's [Slots] this holder takes. The default is 1.
// For a read-write lock, let each reader take one slot, and a writer all of them.
func Take(n uint64) AcquireOption {
	return func(a *acquisition) error {
		if n == 0 {
			return invalid("take", "a holder takes at least one slot")
		}
		a.AcquireRequest.Take = n
		return nil
	}
}

// Grace keeps everybody from acquiring the lease for d after it has expired, for up to a minute. That gives a
// failed holder more time to stop, if it works on something that can't check tokens. A release has no grace period.
func Grace(d time.Duration) AcquireOption {
	return func(a *acquisition) error {
		if d < 0 {
			return invalid("grace_ms", "a grace must not be negative, as %s is", d)
		}
		a.grace = d
		a.GraceMS = milliseconds(d)
		return nil
	}
}

// Metadata attaches up to 4 KiB to the lease, which others see in [LeaseStatus]. Several Metadata options are merged.
func Metadata(m map[string]string) AcquireOption {
	return func(a *acquisition) error {
		if a.AcquireRequest.Metadata == nil {
			a.AcquireRequest.Metadata = make(map[string]string, len(m))
		}
		maps.Copy(a.AcquireRequest.Metadata, m)
		return nil
	}
}

// newAcquisition returns an acquisition with the options applied. name is only used in errors.
func newAcquisition(name, defaultHolder string, opts []AcquireOption) (acquisition, error) {
	a := acquisition{AcquireRequest: wire.AcquireRequest{Holder: defaultHolder}}
	for _, option := range opts {
		if err := option(&a); err != nil {
			return a, callError("acquire "+name, err)
		}
	}
	return a, nil
}

// request returns the acquire request for the named lease. The caller adds the body. For an acquire that waits,
// WaitBody encodes a new body for each attempt, which asks only for the rest of the wait.
func (a *acquisition) request(name string) call.Request {
	// Short names the operation and its lease. The HTTP method and path are derived from it.
	req := call.Request{Short: call.Short{Op: wire.StreamOpAcquire, Name: name}, Wait: a.wait, TimeoutMultiplier: a.multiplier}
	if a.wait > 0 {
		body := a.AcquireRequest
		req.WaitBody = func(left time.Duration) ([]byte, error) {
			body.WaitMS = milliseconds(left)
			return call.Encode(body)
		}
	}
	return req
}
