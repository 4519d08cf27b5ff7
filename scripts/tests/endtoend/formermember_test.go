package endtoend

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// A former member's machine becomes a test cluster, at its old address.

// A logGate carries Raft's connections to a node, and cuts those that bring a certain text.
// So the node gets heartbeats, and the log only up to the append with that text.
type logGate struct {
	addr   string
	stopAt atomic.Value // a string; "": the gate is open
}

func newLogGate(t *testing.T, target string) *logGate {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := &logGate{addr: listener.Addr().String()}
	g.stopAt.Store("")
	var running sync.WaitGroup
	running.Go(func() {
		for {
			from, err := listener.Accept()
			if err != nil {
				return
			}
			go g.carry(from, target) // ends with the nodes
		}
	})
	t.Cleanup(func() {
		listener.Close()
		running.Wait()
	})
	return g
}

func (g *logGate) carry(from net.Conn, target string) {
	defer from.Close()
	to, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer to.Close()
	go func() {
		_, _ = io.Copy(from, to)
		from.Close()
	}()
	piece := make([]byte, 32<<10)
	for {
		n, err := from.Read(piece)
		stopAt := g.stopAt.Load().(string)
		if err != nil || stopAt != "" && bytes.Contains(piece[:n], []byte(stopAt)) {
			return
		}
		if _, err := to.Write(piece[:n]); err != nil {
			return
		}
	}
}

// startAsTestCluster recovers a node that is down, starts it alone, and returns the new cluster's id.
func startAsTestCluster(c *nodes.TestCluster, n *nodes.Node) (clusterID string) {
	c.T.Helper()
	clusterID, _ = recoverNode(c.T, n, "--removed")
	c.Forget(n)
	for _, member := range c.Nodes {
		member.SetPeers(c.URLs())
		member.Flags = append(member.Flags, "--expect", fmt.Sprint(len(c.Nodes)))
	}
	c.Launch(n)
	c.AwaitReady(n)
	return clusterID
}

func awaitRemoval(t *testing.T, n *nodes.Node) {
	t.Helper()
	poll.Eventually(t, n.Name+" knows of its removal", func() bool { return strings.Contains(n.Logs(), "was removed from its cluster") })
}

func TestANodeJoinsThroughTheMemberListsOfThePast(t *testing.T) {
	t.Parallel()
	for _, knew := range []bool{true, false} {
		t.Run(fmt.Sprint("the former member knew of its removal: ", knew), func(t *testing.T) {
			t.Parallel()
			c := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Count: 3, Flags: nodes.StableFlags()})
			joiner, former := c.Nodes[1], c.Nodes[2]
			token := c.API.Acquire("job", time.Hour)
			stops := []string{"<first stop>", "<second stop>"}
			for _, stop := range stops {
				for range 130 { // more than one append takes
					c.API.Put("k", token, "v")
				}
				c.API.Put("k", token, strings.Repeat(stop, 1000)) // some piece has it whole
			}
			if _, err := c.Add(); err != nil {
				t.Fatal(err)
			}
			c.StartAll()
			c.AwaitHealthy()
			if !knew {
				c.Terminate(former)
			}
			if out, code := cli.RunAt(t, c.Nodes[:2], "cluster", "remove", former.Name); code != cli.ExitDone {
				t.Fatal(out)
			}
			if knew {
				awaitRemoval(t, former)
				c.Terminate(former)
			}
			testCluster := startAsTestCluster(c, former)

			c.Terminate(joiner)
			deleteFiles(t, joiner.Dir)
			gate := newLogGate(t, joiner.Raft)
			joiner.Flags = append(joiner.Flags, "--advertise-raft", gate.addr)
			for _, stop := range stops {
				gate.stopAt.Store(stop)
				c.Launch(joiner)
				poll.Eventually(t, "it has asked the former member, before "+stop, func() bool {
					status := joiner.Do("GET", "/v1/cluster?consistency=stale", "")
					return bytes.Contains(status.Raw, []byte(testCluster))
				})
				if ready := joiner.Do("GET", "/readyz", ""); ready.Text("detail") == "" || strings.Contains(ready.Text("detail"), replacedCause) {
					t.Fatalf("in the middle of the join: %s", ready)
				}
				c.Kill(joiner)
			}

			gate.stopAt.Store("")
			c.Launch(joiner)
			wantServing(c, c.Nodes...)
			awaitStatus(c, "", "OK: 3 of 3 voters")
		})
	}
}

// missARemoval leaves four members down. The first has missed the removal of a fifth, which runs as a test cluster.
func missARemoval(t *testing.T, formerKnew bool) (c *nodes.TestCluster, former *nodes.Node, testCluster string) {
	c = nodes.Start(t, secureConfig(t, 5))
	lagging := c.Nodes[0]
	rest := slices.Clone(c.Nodes[1:4])
	former = c.Nodes[4]
	c.API.Put("k", c.API.Acquire("job", time.Hour), "v")
	c.API.AwaitKey(lagging, "k", "v") // it has all records
	c.Terminate(lagging)
	if !formerKnew {
		c.Terminate(former)
	}
	c.Leader()
	if out, code := asAdmin(c, rest, "cluster", "remove", former.Name, "--force"); code != cli.ExitDone {
		t.Fatal(out)
	}
	if formerKnew {
		awaitRemoval(t, former)
		c.Terminate(former)
	}
	c.Kill(rest...) // or the lagging node might catch up before it asks
	return c, former, startAsTestCluster(c, former)
}

func TestANodeThatKnewOfItsRemovalStopsNoLaggingVoter(t *testing.T) {
	t.Parallel()
	c, former, testCluster := missARemoval(t, true)
	lagging := c.Nodes[0]

	c.Launch(lagging)
	awaitProblem(c, lagging, "its address answers as node "+former.Name+" of another cluster, "+testCluster)

	c.StartAll()
	wantServing(c, c.Nodes...)
	if strings.Contains(former.Logs(), unreadableReport) {
		t.Errorf("the test cluster warns:\n%s", former.Logs())
	}
}

// The flag --removed proves nothing: this node was down at its removal.
func TestTheStatusShowsAClusterThatServesBesideAStoppedNode(t *testing.T) {
	t.Parallel()
	c, former, testCluster := missARemoval(t, false)
	stopped, rest := c.Nodes[0], c.Nodes[1:]

	c.Launch(stopped)
	awaitReplaced(c, testCluster, stopped)
	c.Launch(rest...)
	wantServing(c, rest...)

	for _, endpoints := range [][]*nodes.Node{{stopped, rest[0]}, {stopped, former, rest[0]}, {stopped, rest[0], former}, {rest[0], stopped}} {
		poll.Succeeds(t, func() error {
			text, code := asAdmin(c, endpoints, "cluster", "status")
			if code != cli.ExitDone || !strings.HasPrefix(text, "DEGRADED: 3 of 4 voters are up, not n1") ||
				strings.Count(text, "PROBLEM: n1: node n1 "+replacedCause) != 1 || !strings.Contains(text, testCluster) {
				return fmt.Errorf("the status exits with %d:\n%s", code, text)
			}
			status, code := statusAsJSON(c, endpoints)
			if code != cli.ExitDone || status.ClusterID == testCluster || status.ReplacedBy != "" || !strings.Contains(fmt.Sprint(status.Problems), replacedCause) {
				return fmt.Errorf("as JSON, it exits with %d: %+v", code, status)
			}
			return nil
		})
	}

	c.Terminate(former)
	c.Restart(stopped)
	c.AwaitReady(c.Nodes...)
}

func statusAsJSON(c *nodes.TestCluster, at []*nodes.Node) (status wire.Cluster, code int) {
	c.T.Helper()
	out, code := asAdmin(c, at, "cluster", "status", "-o", "json")
	if err := json.Unmarshal([]byte(out), &status); err != nil {
		c.T.Fatalf("%v: %s", err, out)
	}
	return status, code
}
