package httpapi

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/connection"
	"fencepost/httpapi/wire"
	"fencepost/internal/peers"
	"fencepost/scripts/testkit/poll"
)

// detourNode is a node with a listener, which counts the acquires that it gets.
type detourNode struct {
	*memory
	handler  *Handler
	url      string
	acquires atomic.Int32
	before   func(*http.Request) // sees each request first
}

func (n *detourNode) PeerStatus() cluster.PeerStatus {
	s := n.memory.PeerStatus()
	s.HTTPAddr = strings.TrimPrefix(n.url, "http://")
	return s
}

func (n *detourNode) follows(leader string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.status.IsLeader, n.status.LeaderURL = leader == n.url, leader
}

// monitored stands in for a real node as Options.Peers.
type monitored struct{ monitor *peers.Monitor }

func (m monitored) PeerMonitor() *peers.Monitor { return m.monitor }

// runMonitor monitors a fake node's peers until the test ends. A nil transport means TCP.
func runMonitor(t *testing.T, node Node, transport http.RoundTripper, urls func() []string) monitored {
	const timeout = 2 * time.Second
	if transport == nil {
		transport = peers.NewTransport(nil, timeout)
	}
	view := func() peers.View {
		s := node.Status()
		return peers.View{Name: s.Name, ClusterID: s.ClusterID, Leader: peers.Leader{URL: s.LeaderURL, IsSelf: s.IsLeader}}
	}
	client := peers.NewClient(transport, nil, nil, timeout, nil)
	monitor := peers.NewMonitor(peers.Config{Client: client, View: view, URLs: urls, Log: hclog.NewNullLogger()})
	var running sync.WaitGroup
	running.Go(func() { monitor.Run(t.Context()) })
	t.Cleanup(func() {
		running.Wait()
		client.CloseIdleConnections()
	})
	return monitored{monitor}
}

// detourCluster is a leader, a follower, and a node without a leader that takes the calls.
type detourCluster struct {
	*pair
	head, peer, cutOff *detourNode
	leaderRefuses      atomic.Bool // connections of the node that is cut off
	called             atomic.Bool // the test has set the nodes up, so they may find each other
}

func (c *detourCluster) peerURLs() []string {
	if !c.called.Load() {
		return nil
	}
	return []string{c.head.url, c.peer.url, c.cutOff.url}
}

func newDetourCluster(t *testing.T) *detourCluster {
	t.Parallel()
	c := &detourCluster{}
	start := func(name string, nodes http.RoundTripper) *detourNode {
		n := &detourNode{memory: newMemory(name), before: func(*http.Request) {}}
		h := New(n, Options{Nodes: nodes, Peers: runMonitor(t, n, nodes, c.peerURLs)})
		t.Cleanup(h.Close)
		n.handler = h
		n.url, _ = serveLeader(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasSuffix(r.URL.Path, "/acquire") {
				n.acquires.Add(1)
			}
			n.before(r)
			h.ServeHTTP(w, r)
		}))
		return n
	}
	c.head, c.peer = start("n1", nil), start("n2", nil)
	c.cutOff = start("n3", &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		if c.leaderRefuses.Load() && "http://"+address == c.head.url {
			return nil, errors.New("refused")
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}})
	c.head.follows(c.head.url)
	c.peer.follows(c.head.url)
	c.cutOff.follows("")
	openTrunks(t, c.peer.handler) // as a relay, it passes requests on by them
	c.pair = &pair{t: t, leader: c.head.memory, followerURL: c.cutOff.url, spec: loadSpec(t)}
	return c
}

// acquire repeats the call while the search for a detour goes on.
func (c *detourCluster) acquire(headers ...string) *answer {
	c.t.Helper()
	c.called.Store(true)
	var got *answer
	poll.Eventually(c.t, "the acquire gets another answer than 503", func() bool {
		got = c.do("POST", "/v1/leases/l/acquire", acquireBody, headers...)
		return got.status != 503
	})
	return got
}

// Its own reading of the cluster clock is too old for a key.
func TestANodeWithoutALeaderForwardsLongAfterItLostIt(t *testing.T) {
	alsoOnTrunks(t, TestANodeWithoutALeaderForwardsLongAfterItLostIt)
	c := newDetourCluster(t)
	c.head.pass(3_600_000)
	c.called.Store(true)
	openTrunks(t, c.cutOff.handler)
	if got := c.acquire().is(200, "").header.Get(wire.HeaderNode); got != "n1" {
		t.Errorf("answered by %s, want the leader", got)
	}
}

func TestANodeThatCannotReachItsLeaderUsesARelay(t *testing.T) {
	alsoOnTrunks(t, TestANodeThatCannotReachItsLeaderUsesARelay)
	c := newDetourCluster(t)
	c.cutOff.follows(c.head.url)
	c.leaderRefuses.Store(true)
	c.peer.before = func(r *http.Request) {
		if connection.IsShared(r.Context()) { // a relay would hold each wait up until the one before it has ended
			t.Error("the relay was sent a request on a trunk")
		}
	}
	c.acquire().is(200, "")
	if peer, head := c.peer.acquires.Load(), c.head.acquires.Load(); peer != 1 || head != 1 {
		t.Errorf("the relay got it %d times and the leader %d times, want once", peer, head)
	}
	c.do("POST", "/v1/leases/m/acquire", `{"holder":"h","wait_ms":1000}`).is(200, "")
}

// Only the node that sees the client claims. A released relay knows no relaying, and claims for it.
func TestP12_AGrantIsClaimedThroughARelay(t *testing.T) {
	alsoOnTrunks(t, TestP12_AGrantIsClaimedThroughARelay)
	for name, tt := range map[string]struct {
		released, kept bool
		status         int
		relayed        int32
	}{
		"kept":           {kept: true, status: 200, relayed: 2},
		"cancelled":      {status: 504, relayed: 3},
		"released relay": {released: true, kept: true, status: 200, relayed: 1},
	} {
		t.Run(name, func(t *testing.T) {
			c := newDetourCluster(t)
			c.leaderRefuses.Store(true)
			if tt.released {
				c.peer.before = func(r *http.Request) { r.Header.Del(wire.HeaderRelay) }
			}
			grantsToClaim(c.pair)
			var claims atomic.Int32
			c.head.onClaim = func(_ *fsmpb.Acquire, attempt uint64) bool { claims.Add(1); return tt.kept && attempt == 3 }
			c.head.onUnclaim = func(*fsmpb.Acquire, uint64) {}
			got := c.acquire(wire.HeaderClaim, "8") // a client's own claim is none
			if got.status != tt.status || claims.Load() != 1 || c.peer.acquires.Load() != tt.relayed || got.header.Get(wire.HeaderClaim) != "" {
				t.Errorf("got %d %v after %d claims and %d relayed requests", got.status, got.header, claims.Load(), c.peer.acquires.Load())
			}
		})
	}
}

func TestP10_ARelayThatBreaksOffIsUnknown(t *testing.T) {
	c := newDetourCluster(t)
	c.leaderRefuses.Store(true)
	c.peer.before = func(r *http.Request) {
		if r.Method == http.MethodPost {
			panic(http.ErrAbortHandler)
		}
	}
	if got := c.acquire().is(504, "outcome_unknown"); got.header.Get(wire.HeaderIdempotencyKey) == "" || c.peer.acquires.Load() != 1 {
		t.Errorf("sent %d times, told %v", c.peer.acquires.Load(), got.header)
	}
}

func TestARelayedRequestGoesNoFurtherThanOneMoreNode(t *testing.T) {
	c := newDetourCluster(t)
	c.cutOff.follows(c.peer.url)
	c.head.follows(c.cutOff.url) // a circle
	c.do("POST", "/v1/leases/l/acquire", acquireBody, wire.HeaderRelay, "n4").is(503, "no_leader")
	if peer, head := c.peer.acquires.Load(), c.head.acquires.Load(); peer != 1 || head != 0 {
		t.Errorf("the second node got it %d times, the third %d times", peer, head)
	}
}

func TestABackupFromARelayThatLagsIsRefused(t *testing.T) {
	c := newDetourCluster(t)
	c.leaderRefuses.Store(true)
	var backups atomic.Int32
	c.peer.before = func(r *http.Request) {
		if r.URL.Path == "/v1/snapshot" {
			backups.Add(1)
		}
	}
	c.acquire().is(200, "") // which the relay never applies
	for deadline := time.Now().Add(time.Minute); backups.Load() == 0; {
		if got := c.do("GET", "/v1/snapshot", ""); got.status != 503 || time.Now().After(deadline) {
			t.Fatalf("got %d, and the relay was asked %d times", got.status, backups.Load())
		}
	}
}
