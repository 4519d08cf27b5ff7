//go:build suite

package compat

import (
	"fmt"
	"slices"
	"testing"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// Since 0.11.1, a follower says that it has not heard from a leader, and a leader listens to that.
// If either is older, the follower's start counts as contact.
func TestAFollowerThatStartsWithoutItsRaftPort(t *testing.T) {
	t.Parallel()
	for _, mix := range []struct {
		leader, follower *version
		healthy          bool
	}{{current, current, false}, {current, v0110, true}, {v0110, current, true}} {
		t.Run(mix.follower.name+" under "+mix.leader.name, func(t *testing.T) {
			need(t, mix.leader, mix.follower)
			t.Parallel()
			c := startCluster(t, mix.leader)
			follower := c.Followers()[0]
			c.Terminate(follower)
			c.start(mix.follower, follower)
			address := follower.Raft
			follower.Flags = append(follower.Flags, "--advertise-raft", address)

			// A busy machine can miss the first seconds, which alone tell the versions apart.
			poll.Succeeds(t, func() error {
				c.Kill(follower)
				follower.Raft = fmt.Sprint("127.0.0.1:", testtools.Ports(t, 1)[0])
				c.Launch(follower)
				seen := c.firstAnswerOf(follower)
				c.Kill(follower)
				follower.Raft = address
				c.start(mix.follower, follower)

				if seen.Healthy && !mix.healthy {
					t.Fatalf("it is healthy without a word from the leader: %+v", seen)
				}
				if seen.LastContactMS > 1000 || seen.Healthy != mix.healthy {
					return fmt.Errorf("got %+v, want healthy=%t in its first second", seen, mix.healthy)
				}
				return nil
			})
		})
	}
}

// firstAnswerOf returns a node's row in the first status that has its answer.
func (c *cluster) firstAnswerOf(n *nodes.Node) (row wire.Node) {
	c.t.Helper()
	asked := c.Nodes[slices.IndexFunc(c.Nodes, func(other *nodes.Node) bool { return other != n })]
	poll.Eventually(c.t, n.Name+" answers", func() bool {
		status, err := asked.Status(c.t.Context())
		if err != nil {
			return false
		}
		row = status.Nodes[slices.IndexFunc(status.Nodes, func(m wire.Node) bool { return m.Name == n.Name })]
		return row.LastContactMS > 0
	})
	return row
}
