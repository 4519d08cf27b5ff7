package partition

import (
	"errors"
	"net/http"
	"time"

	"fencepost/client"
	"fencepost/client/internal/retry"
)

// isPermanent reports whether no retry can fix err. That is so if the cluster has refused the request as invalid, too
// large or not permitted, if the worker's layout differs from its group's, or if the client is closed.
// A refusal without a code comes from a proxy, and may be temporary.
func isPermanent(err error) bool {
	var refusal *client.Error
	if errors.As(err, &refusal) && refusal.Code != "" {
		switch refusal.Status {
		case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusRequestEntityTooLarge:
			return true
		}
	}
	return errors.Is(err, ErrLayout) || errors.Is(err, client.ErrClosed)
}

// requestLoop returns a retry loop for calls that have failed even after the client's own retries.
func requestLoop() retry.Loop {
	return retry.Loop{Backoff: retry.Backoff{First: 100 * time.Millisecond, Max: 2 * time.Second}}
}

// closedWithin waits up to d for c to be closed, and reports whether it was.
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
