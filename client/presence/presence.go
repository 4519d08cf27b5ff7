// Package presence tells which replicas of a service are up. Each replica joins a named group:
//
//	err := presence.Join(ctx, c, "api", "10.0.0.7:8080") // a member until ctx ends
//
// Anybody can follow the group, member or not:
//
//	for view, err := range presence.Watch(ctx, c, "api") {
//		if err != nil {
//			return err
//		}
//		fmt.Println(view.Members, view.Current)
//	}
//
// A member is a holder of the lease GROUP/presence, which has 1,000 slots. With permissions, [Join] needs
// acquire for that name, and [Watch] needs read and watch.
//
// Both outlast any outage. They report failures that they retry to [slog.Default], at most once a minute.
package presence

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"time"

	"fencepost/client"
	"fencepost/client/internal/retry"
)

// MaxMembers is the largest group. It is half of the lease's slots, because a member that joins again
// has two for a moment. Further members can join, but after an outage some may be missing for a while.
const MaxMembers = slots / 2

const slots = 1000

// The keys of a member's metadata. Both are optional for members that don't use Join.
const (
	valueKey = "value"
	idKey    = "presence_id" // random, and the same in all leases of one Join
)

// leaseOf differs from the group's name, which an election may use, and from the leases of package partition.
func leaseOf(group string) string { return group + "/presence" }

func validate(c *client.Client, group string) error {
	switch {
	case c == nil:
		return errors.New("the client must not be nil")
	case group == "":
		return errors.New("the group's name must not be empty")
	}
	return nil
}

// permanent reports whether a retry can't cure an error. That holds for the cluster's refusals of the
// request itself, or of its credentials. A proxy's answers have no code, and may pass.
func permanent(err error) bool {
	refusal, ok := errors.AsType[*client.Error](err)
	if !ok || refusal.Code == "" {
		return false
	}
	switch refusal.Status {
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusRequestEntityTooLarge:
		return true
	}
	return false
}

// requestLoop repeats calls that have failed after the client's own retries.
func requestLoop() retry.Loop {
	return retry.Loop{Backoff: retry.Backoff{First: 100 * time.Millisecond, Max: time.Second}}
}

// A failureLog warns of failures that are retried, at most once a minute.
type failureLog struct {
	logged time.Time
}

func (l *failureLog) warn(ctx context.Context, message, lease string, err error) {
	if ctx.Err() == nil && time.Since(l.logged) >= time.Minute {
		l.logged = time.Now()
		slog.Warn(message, "lease", lease, "error", err)
	}
}
