package lock

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

// tellAfter is when somebody begins to wonder.
const tellAfter = time.Second

// TellWaiting says whom a lease is waited for, if the wait takes longer than a moment. The
// caller calls stop when it is over: nothing is printed afterwards, and told says whether
// anything was.
func TellWaiting(ctx context.Context, w io.Writer, c *client.Client, name string, wait time.Duration) (stop func() (told bool)) {
	ctx, cancel := context.WithCancel(ctx)
	told, over := false, make(chan struct{})
	go func() {
		defer close(over)
		select {
		case <-ctx.Done():
			return
		case <-time.After(tellAfter):
		}
		who, err := waitingFor(ctx, c, name)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil:
			why := "no node has answered yet"
			var o *client.OutcomeError
			var refused *client.Error
			if errors.As(err, &o) && errors.As(o.Last, &refused) && refused.Code == wire.CodeNoLeader {
				why = "the cluster has no leader right now"
			}
			say(w, "%s: still trying to acquire lease %s", why, name)
		default:
			say(w, "waiting for lease %s, %s, %s", name, who, limitOf(wait))
		}
		told = true
	}()
	return func() bool { cancel(); <-over; return told }
}

func limitOf(wait time.Duration) string {
	if wait == client.Forever {
		return "without a limit"
	}
	return "for up to " + wait.String()
}

// waitingFor says who has the lease.
func waitingFor(ctx context.Context, c *client.Client, name string) (who string, err error) {
	ctx, cancel := context.WithTimeout(ctx, tellAfter)
	defer cancel()
	switch l, err := c.GetLease(ctx, name); {
	case isForbidden(err):
		return "whose holder this principal may not read", nil
	case err != nil && !errors.Is(err, client.ErrNotFound):
		return "", err
	case err == nil && l.Held:
		return fmt.Sprintf("held by %s with token %d", l.Holder, l.Token), nil
	case err == nil && l.Blocked:
		return "which a lease from before a restore or recovery blocks (see 'fencepost unblock --help')", nil
	case err == nil && l.GraceMS > 0:
		return "whose last holder may still be at work", nil
	}
	return "which nobody holds right now", nil
}

func isForbidden(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	return ok && refusal.Code == wire.CodeForbidden
}

// WaitBound is a context that ends after a wait, and a timeout for the rest.
func WaitBound(ctx context.Context, wait, timeout time.Duration) (context.Context, context.CancelFunc) {
	if wait == client.Forever {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, wait+timeout)
}
