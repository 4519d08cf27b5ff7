package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/httpapi/wire"
	"fencepost/internal/causes"
)

// reportWaitAfter is how long a wait for a lease may last before the user is told about it.
const reportWaitAfter = time.Second

// TellWaiting prints who holds the lease, or why the cluster doesn't answer, if the caller's wait for the lease takes
// longer than a second. It works in the background. Call stop when the wait is over: nothing is printed after that,
// and stop reports whether anything was printed.
func TellWaiting(ctx context.Context, w io.Writer, c *client.Client, name string, wait time.Duration) (stop func() (printed bool)) {
	return tellWaiting(ctx, w, w, c, name, wait)
}

// tellWaiting is like TellWaiting, but has two writers. Failures to read the lease go to warnings, except for timeouts.
// All other messages go to progress.
func tellWaiting(ctx context.Context, progress, warnings io.Writer, c *client.Client, name string, wait time.Duration) (stop func() (printed bool)) {
	ctx, cancel := context.WithCancel(ctx)
	printed, done := false, make(chan struct{})
	go func() {
		defer close(done)
		select {
		case <-ctx.Done():
			return
		case <-time.After(reportWaitAfter):
		}
		// Read the lease until there is a result other than a timeout. Only the first read prints a holder or a
		// timeout, but a later one still prints a definite failure.
		for ctx.Err() == nil {
			who, err := describeHolder(ctx, c, name)
			switch {
			case ctx.Err() != nil:
				return
			case err == nil && !printed:
				say(progress, "waiting for lease %s, %s, %s", name, who, describeWaitLimit(wait))
			case timedOut(err) && !printed: // the cluster may only be slow
				say(progress, "%s", whyNoAnswer(name, err))
			case err != nil && !timedOut(err):
				say(warnings, "%s", whyNoAnswer(name, err))
			}
			printed = true
			if !timedOut(err) { // a timeout may hide the cause, so ask again
				return
			}
		}
	}()
	return func() bool {
		cancel()
		<-done
		return printed
	}
}

// timedOut reports whether a call has ended by a timeout, so that the cluster may only be slow. The client returns an
// OutcomeError when it gives up on a call. Its field Last is the most telling error of its attempts, or nil.
func timedOut(err error) bool {
	failure, ok := errors.AsType[*client.OutcomeError](err)
	return ok && (failure.Last == nil || causes.TimedOut(causes.Of(failure)))
}

// lastFailure returns the most telling error of a call's attempts if that is known, and otherwise err.
func lastFailure(err error) error {
	if failure, ok := errors.AsType[*client.OutcomeError](err); ok && failure.Last != nil {
		return cmp.Or(causes.Of(failure), failure.Last)
	}
	return err
}

// whyNoAnswer returns the message for a wait during which reading the lease failed with err.
func whyNoAnswer(name string, err error) string {
	err = lastFailure(err)
	state := "no node has answered yet"
	refusal, answered := errors.AsType[*client.Error](err)
	switch {
	case answered && refusal.Code == wire.CodeNoLeader:
		state = "the cluster has no leader right now"
	case answered && refusal.Code != "": // a proxy's answer has no code
		state = "the cluster does not serve the request right now"
	}
	return display.Printable(fmt.Sprintf("%s: still trying to acquire lease %s: %v", state, name, err))
}

// describeWaitLimit returns a phrase that says how long the wait may last.
func describeWaitLimit(wait time.Duration) string {
	if wait == client.Forever {
		return "without a limit"
	}
	return "for up to " + wait.String()
}

// describeHolder reads the lease, and returns a phrase that says who holds it, or why else it is unavailable.
func describeHolder(ctx context.Context, c *client.Client, name string) (who string, err error) {
	ctx, cancel := context.WithTimeout(ctx, reportWaitAfter)
	defer cancel()
	switch l, err := c.GetLease(ctx, name); {
	case isForbidden(err):
		return "whose holder this principal may not read", nil
	case err != nil && !errors.Is(err, client.ErrNotFound):
		return "", err
	case err == nil && l.Held:
		return fmt.Sprintf("held by %s with token %d", l.Holder, l.Token), nil
	case err == nil && l.Blocked: // after a restore or recovery, a name stays blocked until its old lease would have expired
		return "which a lease from before a restore or recovery blocks (see 'fencepost unblock --help')", nil
	case err == nil && l.GraceMS > 0: // the lease has expired, and is in its grace period
		return "whose last holder may still be at work", nil
	}
	return "which nobody holds right now", nil
}

func isForbidden(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	return ok && refusal.Code == wire.CodeForbidden
}

// WaitBound returns a context for a call that may wait for a lease. It times out after wait plus timeout, or never if
// wait is client.Forever.
func WaitBound(ctx context.Context, wait, timeout time.Duration) (context.Context, context.CancelFunc) {
	if wait == client.Forever {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, wait+timeout)
}
