//go:build suite

package compat

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// saveLargeState saves a Terraform state that needs log format 3, and reads it back.
func (c *cluster) saveLargeState(at *nodes.Node, seed byte) (state string) {
	c.t.Helper()
	id := fmt.Sprint("run", seed)
	lock := fmt.Sprintf(`{"ID":%q,"Who":"w"}`, id)
	state = randomText(seed, 4<<20+1000)
	c.terraform(at, "LOCK", "", lock, 200)
	c.terraform(at, "POST", "?ID="+id, state, 200)
	c.terraform(at, "UNLOCK", "", lock, 200)
	c.wantState(at, state)
	return state
}

func (c *cluster) wantState(at *nodes.Node, want string) {
	c.t.Helper()
	if got := c.terraform(at, "GET", "", "", 200); got != want {
		c.t.Fatalf("%s serves a state of %d bytes, want %d: %.30q", at.Name, len(got), len(want), got)
	}
}

// wantExit starts a stopped member with an old version, which has to exit at what it doesn't understand.
func (c *cluster) wantExit(v *version, n *nodes.Node) {
	c.t.Helper()
	before := len(n.Logs())
	n.Program = v.program
	must(c.t, n.Launch(n.Command(), true))
	must(c.t, n.WaitExit(patience))
	if log := n.Logs()[before:]; n.ExitState().Success() || !strings.Contains(log, "unknown to this version") {
		c.t.Fatalf("%s at %s ended with %s, and logged:\n%s", n.Name, v.name, n.ExitState(), log)
	}
}

const (
	installAdvice = "log format.*Install"
	// logAdvice is all that the status can say of a node that has exited before it reached the leader.
	logAdvice = "its log says why"
)

// wantAdvice waits for a line of the status that names the node, and says what to do.
func (c *cluster) wantAdvice(n *nodes.Node, pattern string) {
	c.t.Helper()
	advice := regexp.MustCompile(pattern)
	poll.Succeeds(c.t, func() error {
		status, _ := output(c.client(current.program, "cluster", "status")) // the text counts, whatever the exit code
		for line := range strings.Lines(status) {
			if strings.Contains(line, n.Name) && advice.MatchString(line) {
				return nil
			}
		}
		return fmt.Errorf("the status has no advice on %s:\n%s", n.Name, status)
	})
}

// The cluster has data of format 3 from 0.2.0, and is then upgraded. The old node meets format 4 in
// its log, with a leader and without one, and then in its snapshot.
func TestAMemberThatGoesBackAfterTheUpgradeExits(t *testing.T) {
	forEach(t, withOlderLogFormat(), func(t *testing.T, v *version) {
		need(t, v020)
		c := startCluster(t, v020)
		n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		state := c.saveLargeState(n1, 1)
		c.upgradeAtOnce()
		c.transfer(n1)

		c.Terminate(n3)
		c.wantExit(v, n3)
		c.wantAdvice(n3, installAdvice+"|"+logAdvice)
		c.wantState(n2, state)
		state = c.saveLargeState(n2, 2)
		c.start(current, n3)

		c.Terminate(n3)
		c.Kill(n1)
		c.wantExit(v, n3)
		c.start(current, n1, n3)
		c.wantState(n3, state)

		for _, n := range c.Nodes {
			c.awaitNewSnapshot(n)
		}
		c.Terminate(n3)
		c.wantExit(v, n3)
		c.wantAdvice(n3, installAdvice+"|"+logAdvice)
		c.start(current, n3)
		c.transfer(n3)
		c.wantState(n3, state)
	})
}

func TestAnEmptyNodeOfAnOldVersionIsNotAdmitted(t *testing.T) {
	forEach(t, withOlderLogFormat(), func(t *testing.T, v *version) {
		c := startCluster(t, current)
		n1, n3 := c.Nodes[0], c.Nodes[2]
		c.transfer(n1)
		c.Terminate(n3)
		must(t, os.RemoveAll(n3.Dir))
		n3.Program = v.program
		must(t, n3.Start())
		poll.Succeeds(c.t, func() error {
			if !strings.Contains(n3.Logs(), "the cluster uses format") {
				return fmt.Errorf("%s does not say why it waits:\n%s", n3.Name, n3.LogTail())
			}
			return nil
		})
		c.wantAdvice(n3, installAdvice)
		c.saveLargeState(n1, 1)
		c.upgrade(n3)
	})
}

// An upgraded leader leaves nothing in the log or in a snapshot that closes the way back.
func TestRollbackBeforeTheLastNodeIsUpgraded(t *testing.T) {
	forEach(t, recent, func(t *testing.T, v *version) {
		c := startCluster(t, v)
		n1, n2 := c.Nodes[0], c.Nodes[1]
		c.upgrade(n1, n2)
		c.transfer(n1)
		token := c.acquire(current, "db")
		c.cli(current, "kv", "put", "kept", "value", "--token", token)
		c.cli(current, "kv", "put", "tmp/a", "value", "--token", token)
		mustFail(t, c.client(current.program, "unblock", "db", "--yes"), 1, "no lease from before")
		c.cli(current, "kv", "delete-prefix", "tmp/", "--yes")
		c.cli(current, "snapshot", "save", "mixed.fp")
		c.awaitSnapshots()
		for _, n := range []*nodes.Node{n2, n1} {
			c.Terminate(n)
			c.start(v, n)
		}
		c.wantValue(v, "kept", "value")
	})
}
