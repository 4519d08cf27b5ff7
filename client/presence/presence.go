// Package presence tells which replicas of a service are up. Each replica joins a named group:
//
//	err := presence.Join(ctx, c, "api", "10.0.0.7:8080") // a member until ctx ends
//
// Anybody, member or not, can watch the group. A view is the list of members at one moment. It is current
// unless the cluster can't confirm it, as in an outage:
//
//	for view, err := range presence.Watch(ctx, c, "api") {
//		if err != nil {
//			return err
//		}
//		fmt.Println(view.Members, view.Current)
//	}
//
// A member is a holder of the lease GROUP/presence, which has 1,000 slots. If the cluster checks permissions,
// [Join] needs the permission "acquire" for that name, and [Watch] needs "read" and "watch".
//
// Both keep retrying through any outage. They log such failures to [slog.Default], at most once a minute.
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

// MaxMembers is the largest supported size of a group. A member whose lease was lost, as in an outage, acquires a new
// slot before it releases its old one. So each member may need two slots for a moment. More members can join, but
// after an outage some may be missing for a while.
const MaxMembers = slots / 2

// slots is the number of slots of a group's lease.
const slots = 1000

// The entries that Join puts into the metadata of a member's lease. A program that acquires a slot without Join may
// leave both out.
const (
	valueKey = "value"       // the value that was passed to Join
	idKey    = "presence_id" // a random id that is the same in all leases of one call of Join
)

// leaseOf returns the name of a group's lease. The suffix keeps it apart from an election with the group's name,
// and from the leases of package partition.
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

// isPermanent reports whether no retry can fix err, because the cluster has refused the request itself or its
// credentials. A refusal without a code comes from a proxy, and may be temporary.
func isPermanent(err error) bool {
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

// requestLoop returns a retry loop for calls that have failed even after the client's own retries.
func requestLoop() retry.Loop {
	return retry.Loop{Backoff: retry.Backoff{First: 100 * time.Millisecond, Max: time.Second}}
}

// A failureLog warns of failures that are retried, at most once a minute.
type failureLog struct {
	logged time.Time // when the last warning was logged
}

func (l *failureLog) warn(ctx context.Context, message, lease string, err error) {
	if ctx.Err() == nil && time.Since(l.logged) >= time.Minute {
		l.logged = time.Now()
		slog.Warn(message, "lease", lease, "error", err)
	}
}
