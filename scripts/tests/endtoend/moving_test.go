package endtoend

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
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

// mover is a cluster with a holder, whose nodes a test gives other addresses.
type mover struct {
	*nodes.TestCluster
	ctx   context.Context
	ids   []string // of the members
	token uint64
}

func startMover(t *testing.T, config nodes.Config) *mover {
	t.Helper()
	config.Program = testtools.Program(t)
	config.Flags = append(config.Flags, "--disk-bound", "1h")
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	c := nodes.Start(t, config)
	m := &mover{TestCluster: c, ctx: ctx}
	for _, n := range m.awaitStatus(c.Nodes[0], "all are recorded", m.recorded).Nodes {
		m.ids = append(m.ids, n.ID)
	}
	g, err := m.connect().Grant(ctx, "job", client.Holder("h"), client.TTL(time.Hour))
	m.must(err)
	m.token = g.Token
	return m
}

func (m *mover) must(err error) {
	m.T.Helper()
	if err != nil {
		m.T.Fatal(err)
	}
}

func (m *mover) connect() *client.Client {
	m.T.Helper()
	var urls []string
	for _, n := range m.Nodes {
		if n.Running() {
			urls = append(urls, n.URL())
		}
	}
	var opts []client.Option
	if m.TLS != nil {
		opts = append(opts, client.WithTLS(m.TLS))
	}
	if m.Token != "" {
		opts = append(opts, client.WithBearerToken(m.Token))
	}
	c, err := client.New(urls, opts...)
	m.must(err)
	m.T.Cleanup(func() { c.Close() })
	return c
}

func (m *mover) awaitStatus(n *nodes.Node, what string, ok func(*wire.Cluster) bool) (s *wire.Cluster) {
	m.T.Helper()
	poll.Eventually(m.T, what, func() bool {
		var err error
		s, err = n.Status(m.ctx)
		return err == nil && ok(s)
	})
	return s
}

// recorded says that the nodes that run are healthy at their addresses, and that all have a vote.
func (m *mover) recorded(s *wire.Cluster) bool {
	return slices.EqualFunc(s.Nodes, m.Nodes, func(got wire.Node, n *nodes.Node) bool {
		return got.Role == wire.RoleVoter && (!n.Running() || got.Healthy && got.HTTPAddr == n.HTTP && got.RaftAddr == n.Raft)
	})
}

// elsewhere is an unused address on the host of the given one.
func (m *mover) elsewhere(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return net.JoinHostPort(host, strconv.Itoa(testtools.Ports(m.T, 1)[0]))
}

func (m *mover) moveAway(all ...*nodes.Node) {
	for _, n := range all {
		n.HTTP, n.Raft = m.elsewhere(n.HTTP), m.elsewhere(n.Raft)
	}
}

// rotate gives each node the addresses of the next.
func rotate(all ...*nodes.Node) {
	for i, n := range all[1:] {
		all[i].HTTP, n.HTTP, all[i].Raft, n.Raft = n.HTTP, all[i].HTTP, n.Raft, all[i].Raft
	}
}

func (m *mover) startWithPeers(peers []string, all ...*nodes.Node) {
	m.T.Helper()
	for _, n := range all {
		n.SetPeers(peers)
	}
	m.Launch(all...)
}

// check waits for the new addresses, and sees that members and holder are what they were.
func (m *mover) check() {
	m.T.Helper()
	var s *wire.Cluster
	for _, n := range m.Nodes {
		if n.Running() {
			m.must(n.WaitReady(m.ctx))
			s = m.awaitStatus(n, "the addresses are recorded", m.recorded)
		}
	}
	if !slices.EqualFunc(s.Nodes, m.ids, func(n wire.Node, id string) bool { return n.ID == id }) {
		m.T.Errorf("the members are %+v, and were %v", s.Nodes, m.ids)
	}
	_, err := m.connect().Renew(m.ctx, "job", m.token, 0)
	m.must(err)
}

func TestP7_NodesMoveAtOnceAndKeepTheirLeases(t *testing.T) {
	t.Parallel()
	named := func(int) string { return "localhost" }
	for _, tt := range []struct {
		name   string
		config nodes.Config
		move   func(m *mover)
		down   int // how many of the last nodes start only when the others serve
	}{
		{name: "all, with TLS, permissions and host names", config: nodes.Config{TLS: true, Permissions: true, Host: named}, move: func(m *mover) { m.moveAway(m.Nodes...) }},
		{name: "only Raft", move: func(m *mover) {
			for _, n := range m.Nodes {
				n.Raft = m.elsewhere(n.Raft)
			}
		}},
		{name: "only the API", move: func(m *mover) {
			for _, n := range m.Nodes {
				n.HTTP = m.elsewhere(n.HTTP)
			}
		}},
		{name: "two swap, with TLS and permissions", config: nodes.Config{TLS: true, Permissions: true}, move: func(m *mover) { rotate(m.Nodes[:2]...) }},
		{name: "three with snapshots rotate, and one stays down", config: nodes.Config{Flags: []string{"--snapshot-entries", "1"}}, move: func(m *mover) { rotate(m.Nodes...) }, down: 1},
		{name: "five rotate, and two stay down", config: nodes.Config{Count: 5}, move: func(m *mover) { rotate(m.Nodes...) }, down: 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if testing.Short() && !strings.HasPrefix(tt.name, "all") {
				t.Skip("not in a short run")
			}
			t.Parallel()
			m := startMover(t, tt.config)
			for _, n := range m.Nodes {
				poll.Eventually(t, n.Name+" has a snapshot, if it is to", func() bool { return tt.config.Flags == nil || strings.Contains(n.Logs(), "snapshot complete") })
			}
			m.Kill(m.Nodes...)
			tt.move(m)
			first := len(m.Nodes) - tt.down
			m.startWithPeers(m.URLs(), m.Nodes[:first]...)
			m.check()
			m.startWithPeers(m.URLs(), m.Nodes[first:]...)
			m.check()
		})
	}
}

// The node that stays keeps running with its old --peers. It is needed, because one that has moved stays down.
func TestP7_AMajorityMoves(t *testing.T) {
	if testing.Short() {
		t.Skip("not in a short run")
	}
	t.Parallel()
	m := startMover(t, nodes.Config{TLS: true, Permissions: true, Host: func(int) string { return "localhost" }})
	m.Kill(m.Nodes[0])
	m.check() // so the first has the shorter log, and can't win
	m.Kill(m.Nodes[1])
	m.moveAway(m.Nodes[:2]...)
	m.startWithPeers(m.URLs(), m.Nodes[0])
	m.check()
}

// Another cluster has taken the old addresses, which --peers still has.
func TestMovedNodesSayWhatIsWrongWithTheirPeers(t *testing.T) {
	if testing.Short() {
		t.Skip("not in a short run")
	}
	t.Parallel()
	m := startMover(t, nodes.Config{})
	stale := m.URLs()
	m.Kill(m.Nodes...)
	other := startMover(t, nodes.Config{Count: 1})
	other.Kill(other.Nodes...)
	other.Nodes[0].HTTP, other.Nodes[0].Raft = m.Nodes[1].HTTP, m.Nodes[1].Raft
	other.startWithPeers(other.URLs(), other.Nodes...)
	other.check()
	m.moveAway(m.Nodes...)

	m.startWithPeers(stale, m.Nodes...)
	n := m.Nodes[0]
	wants := []string{
		"restart this node with all new URLs in --peers", fmt.Sprintf("--peers has %s, which is node n1 of another cluster", stale[1]),
		fmt.Sprintf("--peers has %s, which cannot be asked", stale[2]), "this node has moved",
	}
	hasAll := func(text string) bool {
		return !slices.ContainsFunc(wants, func(want string) bool { return !strings.Contains(text, want) })
	}
	poll.Eventually(t, "the status and the log say what is wrong", func() bool {
		code, status, _ := cli.Run(t, "", "cluster", "status", "--endpoints", n.URL())
		return code == cli.ExitUnavailable && hasAll(status) && !strings.Contains(status, "an election takes") && hasAll(n.Logs())
	})

	m.Kill(m.Nodes...)
	m.startWithPeers(m.URLs(), m.Nodes...)
	m.check()

	m.Kill(m.Nodes...) // the addresses are recorded, so --peers doesn't matter any more
	m.startWithPeers(stale, m.Nodes...)
	m.check()
	other.check()
}

// The cluster keeps the old address, and the node keeps running. Its log must name the wrong address.
func TestANodeSaysWhyItsAddressIsRefused(t *testing.T) {
	if testing.Short() {
		t.Skip("not in a short run")
	}
	t.Parallel()
	m := startMover(t, nodes.Config{})
	n := m.Nodes[2]
	m.Kill(n)
	m.check()
	flags, wrong := n.Flags, m.elsewhere(n.HTTP)
	n.Flags = append(slices.Clone(flags), "--advertise-http", wrong)
	m.Launch(n)
	poll.Eventually(t, "the log has the refusal and the address", func() bool {
		return slices.ContainsFunc(strings.Split(n.Logs(), "\n"), func(line string) bool {
			return strings.Contains(line, "does not record this node") && strings.Contains(line, "does not answer at these addresses") && strings.Contains(line, wrong)
		})
	})

	m.Kill(n)
	n.Flags = flags
	m.Launch(n)
	m.check()
}
