package partition

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"time"

	"fencepost/client"
)

// permanent says that no retry can fix an error. Of the cluster's refusals, those are the ones
// about the request itself or its credentials. A proxy's answers have no code, and may pass.
func permanent(err error) bool {
	var refusal *client.Error
	if errors.As(err, &refusal) && refusal.Code != "" {
		switch refusal.Status {
		case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusRequestEntityTooLarge:
			return true
		}
	}
	return errors.Is(err, ErrLayout) || errors.Is(err, client.ErrClosed)
}

// backoff doubles its pause up to a limit, with jitter.
type backoff struct{ next, most time.Duration }

// requestBackoff is for requests that failed after the client's own retries.
func requestBackoff() backoff { return backoff{100 * time.Millisecond, 2 * time.Second} }

// wait is false if ctx has ended.
func (b *backoff) wait(ctx context.Context) bool {
	d := b.next/2 + rand.N(b.next/2+1)
	b.next = min(2*b.next, b.most)
	return !closedWithin(ctx.Done(), d)
}

// closedWithin waits for a channel to be closed, but no longer than d.
func closedWithin(c <-chan struct{}, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-c:
		return true
	case <-timer.C:
		return false
	}
}
