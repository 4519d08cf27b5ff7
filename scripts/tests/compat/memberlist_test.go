//go:build suite

package compat

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// A late snapshot has left n3 with a list in which n2 has no vote yet. After all nodes have stopped, and
// started on the current version, the leader finds that, and the status gives a step that repairs it.
func TestAnOutdatedMemberListIsFoundAfterTheUpgrade(t *testing.T) {
	forEach(t, releases, func(t *testing.T, v *version) {
		c := startCluster(t, v)
		n1 := c.Nodes[0]
		n2 := c.Nodes[1]
		n3 := c.Nodes[2]
		c.awaitSnapshots()
		c.Terminate(c.Nodes...)
		for _, n := range c.Nodes {
			n.Program = current.program
		}
		c.Launch(n1, n2)
		c.AwaitReady(n1, n2)
		c.takeVoteInSnapshots(n3, n2)
		c.Launch(n3)
		poll.Succeeds(t, func() error {
			status, _ := output(c.client(current.program, "cluster", "status"))
			if !strings.Contains(status, "are up, not n3") || !strings.Contains(status, "it has caught up, but its member list differs") {
				return fmt.Errorf("the status is:\n%s", status)
			}
			return nil
		})
		mustFail(t, c.client(current.program, "cluster", "transfer", n3.Name), 1, "should not lead")

		c.Terminate(n3)
		must(t, os.RemoveAll(n3.Dir))
		c.start(current, n3)
		c.transfer(n3)
		c.awaitAll()
	})
}

// takeVoteInSnapshots makes a member a non-voter in the snapshots of a stopped node.
func (c *cluster) takeVoteInSnapshots(stopped, member *nodes.Node) {
	described, err := c.get(member, "/v1/cluster/formation")
	must(c.t, err)
	var identity struct{ ID raft.ServerID }
	must(c.t, json.Unmarshal([]byte(described), &identity))
	snapshots, err := filepath.Glob(filepath.Join(stopped.Dir, "snapshots", "*[0-9]"))
	must(c.t, err)
	for _, dir := range snapshots {
		text, err := os.ReadFile(filepath.Join(dir, "meta.json"))
		must(c.t, err)
		var meta struct {
			raft.SnapshotMeta
			CRC []byte
		}
		must(c.t, json.Unmarshal(text, &meta))
		for i, s := range meta.Configuration.Servers {
			if s.ID == identity.ID {
				meta.Configuration.Servers[i].Suffrage = raft.Nonvoter
			}
		}
		text, err = json.Marshal(meta)
		must(c.t, err)
		must(c.t, os.WriteFile(filepath.Join(dir, "meta.json"), text, 0o600))
		must(c.t, os.RemoveAll(filepath.Join(dir, "meta.sum")))
	}
}
