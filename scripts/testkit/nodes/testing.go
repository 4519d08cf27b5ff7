package nodes

import (
	"context"
	"slices"
	"testing"
	"time"
)

// testTimeout bounds each wait of a test. Only a fault exceeds it.
const testTimeout = 3 * time.Minute

// A TestCluster is a Cluster whose methods fail a test. Call them from the test's goroutine.
type TestCluster struct {
	*Cluster
	API API
	T   testing.TB
}

// Prepare is New for a test. The cluster is closed when the test ends.
func Prepare(t testing.TB, config Config) *TestCluster {
	t.Helper()
	c, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		for _, n := range c.Nodes {
			n.end(t)
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return &TestCluster{Cluster: c, API: API{c, t}, T: t}
}

// EndWith kills the process when the test ends, and prints its log if the test has failed.
func (p *Process) EndWith(t testing.TB) { t.Cleanup(func() { p.end(t) }) }

func (p *Process) end(t testing.TB) {
	if err := p.Kill(); err != nil {
		t.Error(err)
	}
	if t.Failed() && p.Logs() != "" {
		t.Logf("the log of %s ends with:\n%s", p.Name, p.LogTail())
	}
}

// Start starts a cluster, and waits until all nodes are healthy voters.
func Start(t testing.TB, config Config) *TestCluster {
	t.Helper()
	c := Prepare(t, config)
	c.StartAll()
	return c
}

func (c *TestCluster) must(do func(context.Context) error) {
	c.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout) // the test's context has ended in a clean-up
	defer cancel()
	if err := do(ctx); err != nil {
		c.T.Fatal(err)
	}
}

// StartAll starts the nodes that are not running, and waits until all are healthy voters.
func (c *TestCluster) StartAll() {
	c.T.Helper()
	c.must(c.Cluster.Start)
	c.AwaitHealthy()
}

// Launch starts nodes, and does not wait until they are ready.
func (c *TestCluster) Launch(nodes ...*Node) {
	c.T.Helper()
	for _, n := range nodes {
		if err := n.Start(); err != nil {
			c.T.Fatal(err)
		}
	}
}

// AwaitReady waits until the nodes are ready. The test fails at once if one of them exits.
func (c *TestCluster) AwaitReady(nodes ...*Node) {
	c.T.Helper()
	c.must(func(ctx context.Context) error { return waitReady(ctx, nodes) })
}

// AwaitHealthy waits until all nodes are healthy voters, which is a moment after they are ready.
func (c *TestCluster) AwaitHealthy() {
	c.T.Helper()
	c.must(c.WaitHealthy)
}

// Forget takes a node out of Nodes, as after its removal from the cluster. Its process keeps running.
func (c *TestCluster) Forget(n *Node) {
	n.EndWith(c.T)
	c.Nodes = slices.DeleteFunc(slices.Clone(c.Nodes), func(other *Node) bool { return other == n })
}

// Leader waits until a node leads and is ready.
func (c *TestCluster) Leader() (leader *Node) {
	c.T.Helper()
	c.must(func(ctx context.Context) (err error) {
		if leader, _, err = c.WaitLeader(ctx, 0); err != nil {
			return err
		}
		return leader.WaitReady(ctx)
	})
	return leader
}

// Followers are the running nodes other than the leader.
func (c *TestCluster) Followers() (followers []*Node) {
	c.T.Helper()
	leader := c.Leader()
	for _, n := range c.Nodes {
		if n != leader && n.Running() {
			followers = append(followers, n)
		}
	}
	return followers
}

// Follower is the first of Followers. The test fails if there is none.
func (c *TestCluster) Follower() *Node {
	c.T.Helper()
	followers := c.Followers()
	if len(followers) == 0 {
		c.T.Fatal("no follower is running")
	}
	return followers[0]
}

// Kill ends nodes with SIGKILL. The test fails if one was not running.
func (c *TestCluster) Kill(nodes ...*Node) {
	c.T.Helper()
	c.apply(nodes, func(n *Node, _ context.Context) error { return n.Kill() })
}

// Terminate ends nodes with SIGTERM. The test fails if one was not running.
func (c *TestCluster) Terminate(nodes ...*Node) {
	c.T.Helper()
	c.apply(nodes, func(n *Node, _ context.Context) error { return n.Terminate() })
}

// Pause stops nodes with SIGSTOP.
func (c *TestCluster) Pause(nodes ...*Node) {
	c.T.Helper()
	c.apply(nodes, (*Node).Pause)
}

// Resume continues paused nodes.
func (c *TestCluster) Resume(nodes ...*Node) {
	c.T.Helper()
	c.apply(nodes, func(n *Node, _ context.Context) error { return n.Resume() })
}

func (c *TestCluster) apply(nodes []*Node, do func(*Node, context.Context) error) {
	c.T.Helper()
	for _, n := range nodes {
		if !n.Running() {
			c.T.Fatalf("%s is not running (%v)", n.Name, n.ExitState())
		}
	}
	c.must(func(ctx context.Context) error { return Each(nodes, func(n *Node) error { return do(n, ctx) }) })
}

// Restart terminates those of the nodes that run, starts them all, and waits until they are ready.
func (c *TestCluster) Restart(nodes ...*Node) {
	c.T.Helper()
	c.must(func(context.Context) error { return Each(nodes, (*Node).Terminate) })
	c.must(func(ctx context.Context) error { return startAll(ctx, nodes) })
}
