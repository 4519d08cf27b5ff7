package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"fencepost/client/internal/call"
	"fencepost/client/internal/clock"
	"fencepost/httpapi/wire"
)

// A Lease is a lease that the client renews, until it is released or lost, or the client is closed.
// It is lost when the client can no longer count on it: the cluster says so, or it was not renewed by its deadline.
// Once it is released or lost, it has ended for good: acquiring the same name again returns a new Lease.
// It is safe for concurrent use.
type Lease struct {
	c      *Client
	grant  wire.Acquired
	ttl    time.Duration
	margin time.Duration   // how much earlier than the cluster the client counts the lease as lost
	ctx    context.Context // is cancelled when the lease ends
	cancel context.CancelCauseFunc
	lost   chan struct{} // is closed when the lease is lost, but not when it is released
	writes writes        // the writes in flight under the lease
	waited time.Duration // how long Acquire took

	causeLink // has the most telling error of the failed renewals since the last success

	cluster     string       // the id of the cluster that granted the lease; empty if the answer did not have it
	lossWarning *lossWarning // the queued log message about the loss; set before lost is closed; nil if none is logged

	// The mutex of the keeper, which renews the client's leases (keep.go), guards the fields below.
	endCause     error                   // why the lease ended: a *LostError or ErrReleased; nil while it is held
	deadline     clock.Instant           // when the lease is lost, unless it is renewed first
	renewal      renewalState            // when the next renewal is due, and the state of the current one
	cancelWork   context.CancelCauseFunc // cancels the work of Do, DoAll or Election.Run; nil if there is none
	hooks        *hookQueue              // the hooks still to be called; nil before the first hook
	endConfirmed bool                    // the cluster has answered that the token no longer holds the lease
}

// Name returns the name of the lease.
func (l *Lease) Name() string { return l.grant.Name }

// Token returns the fencing token, which is greater than that of every earlier acquisition.
// Pass it to the storage that your work changes, so that the storage can refuse former holders.
func (l *Lease) Token() uint64 { return l.grant.Token }

// OldestToken returns the lowest token that held the lease when this one was granted. It is for leases with
// several [Slots], whose holders have different tokens and must all be able to write. Their storage should remember
// the greatest OldestToken that it has seen, and refuse a Token below that.
func (l *Lease) OldestToken() uint64 { return l.grant.OldestToken }

// PreviousToken returns the token that was issued for this name before, or 0 if the cluster remembers none.
// If it is your own last token, nobody else has held the lease in between.
func (l *Lease) PreviousToken() uint64 { return l.grant.PreviousToken }

// Holder returns the label that the lease was acquired with.
func (l *Lease) Holder() string { return l.grant.Holder }

// TTL returns how long the lease lasts after its last renewal.
func (l *Lease) TTL() time.Duration { return l.ttl }

// Waited returns how long it took to acquire the lease, including the time in its queue.
func (l *Lease) Waited() time.Duration { return l.waited }

// Context returns a context that ends with the lease. [context.Cause] then returns a *[LostError], or [ErrReleased].
// It has the values of the context that was passed to Acquire, but does not end with that.
// Its Err method checks the time, so a process that was suspended sees the loss at once.
func (l *Lease) Context() context.Context { return leaseContext{l.ctx, l} }

// Lost returns a channel that is closed when the lease is lost, which is before anybody else can acquire it.
// Release does not close it. To wait for either, use Context.
func (l *Lease) Lost() <-chan struct{} { return l.lost }

// Err returns nil while the lease is held, and then a *[LostError], or [ErrReleased].
// It checks the time, so it is right even if the process was just suspended.
func (l *Lease) Err() error { return l.c.keeper.check(l) }

// Deadline returns when the lease will be lost, unless it is renewed first. Each renewal moves it.
// It is the TTL after the last successful request was sent, less the margin of [WithMargin].
// If the machine sleeps, the deadline comes sooner than a timer that was set for it.
func (l *Lease) Deadline() time.Time {
	l.c.keeper.mu.Lock()
	defer l.c.keeper.mu.Unlock()
	now := l.c.caller.Now()
	// l.deadline and now each have a monotonic reading (Mono) and a wall clock reading. Until goes by the clock that
	// reaches the deadline first. The monotonic clock stops while the machine sleeps, so after a sleep that is the wall
	// clock, and slept is the difference. The result must allow for it, since timers use the monotonic clock.
	slept := l.deadline.Mono.Sub(now.Mono) - now.Until(l.deadline)
	if slept < minMargin {
		return l.deadline.Mono
	}
	// Build the result from now. A time.Time has both readings, too, and l.deadline.Mono.Add(-slept) would correct its
	// monotonic reading, but spoil its wall clock reading.
	return now.Mono.Add(now.Until(l.deadline))
}

// Guard returns a [Write] with the lease's token and name, for [Client.Put], [Client.Delete] and [Client.Fence].
// The client sends no such write after the lease has ended. level says how strictly the cluster checks the token.
// If a refusal shows that the lease has ended, the lease is lost at once, and the error also matches [ErrLost].
func (l *Lease) Guard(level Guard) Write {
	return Write{Token: l.Token(), Lease: l.Name(), Guard: level, lease: l}
}

// Txn runs [Client.Txn] with the token of this lease. It protects the transaction as [Lease.Guard] does a write.
func (l *Lease) Txn(ctx context.Context, level Guard, ops ...TxnOp) (*TxnDone, error) {
	return l.c.txn(ctx, TxnRequest{Token: l.Token(), Lease: l.Name(), Guard: string(level), Ops: ops}, l)
}

// cleanupTimeout is the timeout of a release or cancel that is detached from the caller's context, as when Release is
// called with the lease's own context.
const cleanupTimeout = call.CleanupTimeout

// Release releases the lease. Stop the work under it first. The client stops renewing, ends the lease's Context,
// and sends no new write under it. It waits up to five seconds for writes that are in flight, because the cluster
// refuses writes with a released token.
//
// Release returns nil once the cluster has confirmed that the token no longer holds the lease. Releasing a
// lost lease is not an error. After an error, you may call Release again; at worst, the lease ends by its TTL.
//
// If ctx has already ended, as in a deferred call at shutdown, Release still makes one attempt of up to a second.
func (l *Lease) Release(ctx context.Context) error {
	_, err := l.release(ctx)
	return err
}

// release implements Release. endedEarly reports that the cluster had already ended the lease, although the client's
// deadline for it has not passed.
func (l *Lease) release(ctx context.Context) (endedEarly bool, err error) {
	isLeaseContext := ctx.Value(leaseInContext{}) == l
	if isLeaseContext { // ctx is derived from the lease's context, which the release is about to cancel
		ctx = context.WithoutCancel(ctx)
	}
	defer l.awaitLossLogged(ctx) // after a loss, wait briefly for its log message, since the program may exit next
	endConfirmed := l.c.keeper.release(l)
	if endConfirmed {
		return false, nil
	}
	l.finishWrites(ctx)
	if isLeaseContext {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, cleanupTimeout)
		defer cancel()
	}
	released, err := l.c.Release(withoutIdempotencyKey(ctx), l.Name(), l.Token())
	if err != nil {
		return false, err
	}
	expired := l.c.keeper.confirmRelease(l)
	return !released && !expired, nil
}

// leaseInContext is the context key for the *Lease whose context this is.
type leaseInContext struct{}

// leadInContext is a context key for [Election.Run], which calls the application's function "lead" while it is the
// leader. The context of lead has the election's *Lease under this key. A loss cancels both that context and
// Lease.Context with the same cause, so only this key tells the two apart.
type leadInContext struct{}

// endedWithLead reports whether ctx is derived from the context of Election.Run's function lead, and was cancelled
// by the loss of the election's lease.
func endedWithLead(ctx context.Context) bool {
	l, ok := ctx.Value(leadInContext{}).(*Lease)
	return ok && isLost(l.Err()) && context.Cause(ctx) == l.Err()
}

// A leaseContext is the context of a Lease, or of the work under it. Its Err method checks the lease's deadline,
// so a process that was paused sees the loss before any timer has fired.
type leaseContext struct {
	context.Context
	l *Lease
}

func (c leaseContext) Err() error {
	if err := c.Context.Err(); err != nil {
		return err
	}
	if c.l.Err() != nil { // cancels the context if the deadline has passed
		return c.Context.Err()
	}
	return nil
}

func (c leaseContext) Value(key any) any {
	if key == (leaseInContext{}) {
		return c.l
	}
	return c.Context.Value(key)
}

// The reasons of a [LostError] that come from the client. The others, such as [ReasonExpired], come from the cluster.
const (
	LostDeadline = "deadline" // it could not be renewed in time
	LostClosed   = "closed"   // the client was closed
	LostPanic    = "panic"    // never occurs: the client keeps a lease whose hook panics
)

// A LostError says that a lease was lost, and why. It matches [ErrLost], and after [Client.Close] also [ErrClosed].
type LostError struct {
	Name   string // the name of the lease
	Token  uint64
	Reason string // LostDeadline, LostClosed, or one of the cluster's, such as ReasonExpired
	// Last is the most telling error of the last few renewals, if they failed. errors.Is and errors.As don't see it.
	Last error

	cause error // Last together with what the other renewals have shown
}

// Error names the lease, and says why it was lost.
func (e *LostError) Error() string {
	why := lossTexts[e.Reason]
	if why == "" {
		why = e.Reason
	}
	s := fmt.Sprintf("lease %s (token %d) is lost: %s", e.Name, e.Token, why)
	if cause := cmp.Or(e.cause, e.Last); cause != nil {
		s += fmt.Sprintf(" (cause: %v)", cause)
	}
	return s
}

// lossTexts explains each reason of a LostError in its message.
var lossTexts = map[string]string{
	LostDeadline:           "it could not be renewed in time",
	LostClosed:             "the client was closed",
	LostPanic:              "a function of the program's hooks panicked",
	LostStale:              "its storage has accepted a newer token",
	wire.ReasonExpired:     "it was not renewed in time",
	wire.ReasonReleased:    "it was released",
	wire.ReasonSuperseded:  "somebody else has it now",
	wire.ReasonRestored:    "the cluster has started again, empty or from a backup",
	wire.ReasonNewerIssued: "somebody else has acquired it",
	wire.ReasonNotHeld:     "it has expired",
	wire.ReasonNotOnRecord: "it was released, or ended some time ago",
	wire.ReasonEnded:       "it ended some time ago",
}

// Is matches [ErrLost], and [ErrClosed] if that is the reason.
func (e *LostError) Is(target error) bool {
	return target == ErrLost || (target == ErrClosed && e.Reason == LostClosed)
}

func isLost(err error) bool { return errors.Is(err, ErrLost) }
