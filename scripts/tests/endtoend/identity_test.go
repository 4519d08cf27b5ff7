package endtoend

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// copyOf copies the data directory of a stopped node, and gives the copy addresses of its own.
func (m *mover) copyOf(n *nodes.Node) *nodes.Node {
	m.T.Helper()
	dir := m.T.TempDir()
	c := &nodes.Node{Program: n.Program, Dir: filepath.Join(dir, "data"), HTTP: m.elsewhere(n.HTTP), Raft: m.elsewhere(n.Raft), Flags: slices.Clone(n.Flags)}
	c.Name, c.Log = n.Name, filepath.Join(dir, "log")
	m.must(os.CopyFS(c.Dir, os.DirFS(n.Dir)))
	c.EndWith(m.T)
	return c
}

// awaitReport waits until `cluster status` at a node is not OK, and has all these texts.
func (m *mover) awaitReport(n *nodes.Node, wants ...string) {
	m.T.Helper()
	var report string
	defer func() {
		if m.T.Failed() {
			m.T.Logf("the last status at %s:\n%s", n.URL(), report)
		}
	}()
	poll.Eventually(m.T, "the status has "+strings.Join(wants, " and "), func() bool {
		_, report, _ = cli.Run(m.T, "", "cluster", "status", "--endpoints", n.URL())
		return !strings.HasPrefix(report, "OK") && !slices.ContainsFunc(wants, func(want string) bool { return !strings.Contains(report, want) })
	})
}

// grantAt acquires a lease through one node alone.
func (m *mover) grantAt(n *nodes.Node, name string) (token uint64) {
	m.T.Helper()
	c, err := client.New([]string{n.URL()})
	m.must(err)
	defer c.Close()
	poll.Eventually(m.T, n.Name+" grants "+name, func() bool {
		g, err := c.Grant(m.ctx, name, client.Holder("A"), client.TTL(time.Hour))
		if err == nil {
			token = g.Token
		}
		return err == nil
	})
	return token
}

func TestP9_ACopyOfANodeLosesNoWrite(t *testing.T) {
	t.Parallel()
	m := startMover(t, nodes.Config{})
	n1, n2, n3 := m.Nodes[0], m.Nodes[1], m.Nodes[2]
	m.Kill(n3)
	twin := m.copyOf(n3)
	m.Launch(n3)
	m.check()
	m.Launch(twin)

	m.awaitReport(n1, "PROBLEM: n3", "copy", twin.Raft)
	m.awaitReport(twin, "PROBLEM: n3", "is a copy", n3.Raft)
	if _, err := twin.Get(m.ctx, "/readyz"); err == nil || !strings.Contains(err.Error(), "is a copy") || !strings.Contains(twin.Logs(), "is a copy") {
		t.Errorf("/readyz of the copy: %v; its log:\n%s", err, twin.LogTail())
	}
	m.check()

	// Only n1 and n3 have this grant. The copy restarts, and must still know what it is.
	m.Kill(n2)
	token := m.grantAt(n1, "db")
	m.Kill(n1, n3, twin)
	m.startWithPeers(append(m.URLs(), twin.URL()), n2, twin)
	m.awaitStatus(n2, "n2 refuses the copy", func(s *wire.Cluster) bool {
		if s.Leader != "" {
			t.Fatalf("%s leads without the grant", s.Leader)
		}
		return strings.Contains(strings.Join(s.Problems, "\n"), "stale copy")
	})

	m.Launch(n3)
	m.check()
	_, err := m.connect().Renew(m.ctx, "db", token, 0)
	m.must(err)
}

func TestALeaderWithAWrongHTTPAddressGivesWay(t *testing.T) {
	t.Parallel()
	m := startMover(t, nodes.Config{})
	n1, n2, n3 := m.Nodes[0], m.Nodes[1], m.Nodes[2]
	m.Kill(n2)
	m.grantAt(n1, "first") // n2 lacks this, so n3 wins the next election
	m.Kill(n1, n3)
	wrong := m.elsewhere(n3.HTTP)
	n3.Flags = append(n3.Flags, "--advertise-http", wrong)
	m.startWithPeers(m.URLs(), n2, n3)

	m.grantAt(n2, "second")
	s := m.awaitStatus(n2, "n2 leads", func(s *wire.Cluster) bool { return s.Leader == n2.Name })
	if got := s.Nodes[2].HTTPAddr; got != n3.HTTP {
		t.Errorf("n3 is recorded at %s, and listens at %s", got, n3.HTTP)
	}
	m.Launch(n1)
	m.grantAt(n1, "third")
	m.awaitReport(n1, "DEGRADED: 2 of 3 voters are up, not n3", "PROBLEM: n3", wrong)
}

// The node with the smallest name forms the cluster, and wins its first election.
func TestAClusterFormsWithAWrongHTTPAddress(t *testing.T) {
	if testing.Short() {
		t.Skip("not in a short run")
	}
	t.Parallel()
	c := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Flags: []string{"--disk-bound", "1h"}})
	m := &mover{TestCluster: c, ctx: t.Context()}
	n1, n2, n3 := m.Nodes[0], m.Nodes[1], m.Nodes[2]
	n1.Flags = append(slices.Clone(n1.Flags), "--advertise-http", n2.HTTP)
	m.startWithPeers(m.URLs(), m.Nodes...)

	m.grantAt(n2, "first")
	m.grantAt(n3, "second")
	m.awaitReport(n3, "DEGRADED: 2 of 3 voters are up, not n1", "PROBLEM: n1", n2.HTTP)

	m.Kill(n1)
	n1.Flags = n1.Flags[:len(n1.Flags)-2]
	m.Launch(n1)
	m.awaitStatus(n3, "all are recorded", m.recorded)
}
