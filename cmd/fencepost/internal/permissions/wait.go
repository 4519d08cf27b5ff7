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

// Wait polls the cluster's status until every member uses the permissions file with the given digest, and then
// returns the number of members. The digest is a short hash of that file, which each node reports in the status. If
// ctx is done first, Wait returns the reason why the last poll failed.
func Wait(ctx context.Context, c *client.Client, digest string) (members int, err error) {
	var lastErr error
	for poll := time.Tick(waitPoll); ; {
		s, err := c.Cluster(ctx)
		if err == nil {
			if err = checkMembers(s, digest); err == nil {
				return len(s.Nodes), nil
			}
			err = exit.With(exit.Unavailable, err) // sets the exit code, should this be the last poll
		}
		// Keep polling after any error, even a 401: the user's auth token may be in the file that the nodes have yet
		// to load. Remember this poll's error, unless ctx has cut the poll short and an earlier error, which says
		// more, is already stored.
		if lastErr == nil || ctx.Err() == nil {
			lastErr = err
		}
		select {
		case <-poll:
		case <-ctx.Done():
			return 0, lastErr
		}
	}
}

// checkMembers returns nil if every member uses the permissions with this digest. Otherwise its error names the
// members that are not known to use them.
func checkMembers(s *wire.Cluster, digest string) error {
	if s.Removed || s.Leader == "" { // Removed: the answering node is no longer a member
		return errors.New("the node that answered knows no leader, so its list of members may be outdated")
	}
	var problems []string
	for _, n := range s.Nodes {
		switch {
		// The node has found its changed permissions file invalid, and has not loaded it.
		case slices.ContainsFunc(s.RejectedFiles, func(f wire.RejectedFile) bool { return f.Node == n.Name && f.Use == "permissions" }):
			problems = append(problems, n.Name+" has rejected its file ('fencepost cluster status' says why)")
		case n.Permissions == "": // n.Permissions is the digest of the node's file
			problems = append(problems, n.Name+" does not answer, or has no --auth-file")
		case n.Permissions != digest:
			problems = append(problems, n.Name+" has "+n.Permissions)
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("not all nodes use the permissions %s: %s", digest, strings.Join(problems, "; "))
}
