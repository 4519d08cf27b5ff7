package partition

import (
	"errors"
	"net/http"
	"time"

	"fencepost/client"
	"fencepost/client/internal/retry"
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

// requestLoop repeats requests that have failed after the client's own retries.
func requestLoop() retry.Loop {
	return retry.Loop{Backoff: retry.Backoff{First: 100 * time.Millisecond, Max: 2 * time.Second}}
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
