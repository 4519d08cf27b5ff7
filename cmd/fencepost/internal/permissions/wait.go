package permissions

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/httpapi/wire"
)

const waitPoll = 200 * time.Millisecond

// Wait returns the number of members as soon as all of them use the permissions with this digest.
func Wait(ctx context.Context, c *client.Client, digest string) (members int, err error) {
	var why error
	for poll := time.Tick(waitPoll); ; {
		s, err := c.Cluster(ctx)
		if err == nil {
			if err = lacking(s, digest); err == nil {
				return len(s.Nodes), nil
			}
			err = exit.With(exit.Unavailable, err)
		}
		if why == nil || ctx.Err() == nil { // even 401 may pass: the token may be one of this file
			why = err
		}
		select {
		case <-poll:
		case <-ctx.Done():
			return 0, why
		}
	}
}

// lacking names the members that are not known to use these permissions.
func lacking(s *wire.Cluster, digest string) error {
	if s.Removed || s.Leader == "" {
		return errors.New("the node that answered knows no leader, so its list of members may be outdated")
	}
	var all []string
	for _, n := range s.Nodes {
		switch {
		case slices.ContainsFunc(s.RejectedFiles, func(f wire.RejectedFile) bool { return f.Node == n.Name && f.Use == "permissions" }):
			all = append(all, n.Name+" has rejected its file ('fencepost cluster status' says why)")
		case n.Permissions == "":
			all = append(all, n.Name+" does not answer, or has no --auth-file")
		case n.Permissions != digest:
			all = append(all, n.Name+" has "+n.Permissions)
		}
	}
	if len(all) == 0 {
		return nil
	}
	return fmt.Errorf("not all nodes use the permissions %s: %s", digest, strings.Join(all, "; "))
}
