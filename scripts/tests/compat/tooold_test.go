//go:build suite

package compat

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testdir"
)

// withEachSecurity runs a check for a cluster with TLS and permissions, and for one without either.
func withEachSecurity(t *testing.T, v *version, check func(*cluster)) {
	for _, secure := range []bool{false, true} {
		t.Run(fmt.Sprint("secure=", secure), func(t *testing.T) {
			check(startClusterWith(t, v, nodes.Config{TLS: secure, Permissions: secure}))
		})
	}
}

func TestANewNodeExitsWhileAnOldMemberRuns(t *testing.T) {
	forEach(t, releases[:slices.Index(releases, v060)], func(t *testing.T, v *version) {
		withEachSecurity(t, v, func(c *cluster) {
			token := c.acquire(v, "job")
			c.awaitSnapshots()
			n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
			c.Terminate(n1)
			c.wantRefusal(n1)
			c.Terminate(n2)
			c.wantRefusal(n1) // the last old member has no leader

			c.Terminate(n3)
			// Until it has a leader, n1 knows itself only by the old record in its snapshot.
			c.Launch(n1)
			poll.Eventually(c.t, "n1 lists the members", func() bool {
				status, err := n1.Status(c.t.Context())
				return err == nil && len(status.Nodes) == len(c.Nodes)
			})
			c.start(current, n2, n3)
			c.cli(current, "kv", "put", "k", "still held", "--token", token, "--guard=held")
		})
	})
}

// wantRefusal starts a stopped member with the current version, which has to exit and leave its data as it was.
func (c *cluster) wantRefusal(n *nodes.Node) {
	c.t.Helper()
	n.Program = current.program
	// On a busy machine, the old members may answer too late, and then count as stopped.
	poll.Succeeds(c.t, func() error {
		data := testdir.Contents(c.t, n.Dir)
		logged := len(n.Logs())
		must(c.t, n.Launch(n.Command(), true))
		poll.Eventually(c.t, n.Name+" exits or listens", func() bool {
			return !n.Running() || n.Do("GET", "/livez", "").Err == nil
		})
		if n.Running() {
			c.Kill(n)
			return errors.New("it has started")
		}
		log := n.Logs()[logged:]
		if n.ExitState().ExitCode() != 1 || !strings.Contains(log, "0.13.0") || !strings.Contains(log, "stop all nodes") {
			c.t.Fatalf("%s ended with %s, and logged:\n%s", n.Name, n.ExitState(), log)
		}
		if after := testdir.Contents(c.t, n.Dir); after != data {
			c.t.Fatalf("the data directory has changed from\n%s\nto\n%s", data, after)
		}
		return nil
	})
}

func TestNoLaterReleaseIsRefused(t *testing.T) {
	forEach(t, []*version{v060, v0100}, func(t *testing.T, v *version) { // 0.10.0 begins like 0.1.0
		withEachSecurity(t, v, func(c *cluster) { c.upgrade(c.Nodes[0]) })
	})
}
