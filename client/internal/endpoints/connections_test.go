package endpoints

import (
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/client/internal/background"
	"fencepost/client/internal/credentials"
	"fencepost/client/internal/transport"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/poll"
)

// A tlsNode counts its connections and requests.
type tlsNode struct {
	*httptest.Server
	connections, requests atomic.Int32
	delay                 sync.Mutex  // no request is answered while a test holds it
	down                  atomic.Bool // it hangs up at once, but keeps its port from other tests
}

// newTLSSet returns a set of three nodes, none of which is connected. The third leads.
func newTLSSet(t *testing.T) (*Set, []*tlsNode) {
	var nodes []*tlsNode
	urls := make([]string, 3)
	for i := range urls {
		n := new(tlsNode)
		n.Server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			n.delay.Lock()
			defer n.delay.Unlock()
			n.requests.Add(1)
			w.Header().Set(wire.HeaderLeader, urls[2])
		}))
		n.Config.ConnState = func(c net.Conn, state http.ConnState) {
			if state == http.StateNew {
				n.connections.Add(1)
			}
			if n.down.Load() {
				c.Close()
			}
		}
		n.StartTLS()
		t.Cleanup(n.Close)
		nodes = append(nodes, n)
		urls[i] = n.URL
	}
	source, err := credentials.Open(credentials.Config{}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	tasks := background.New()
	s := NewSet(urls, transport.Config{Credentials: source, TLS: &tls.Config{InsecureSkipVerify: true}}, tasks)
	t.Cleanup(func() {
		tasks.Stop()
		tasks.Wait(0)
		s.CloseIdle()
	})
	return s, nodes
}

func connect(t *testing.T, list ...*Endpoint) {
	for _, e := range list {
		if _, err := e.Ping(t.Context(), "/livez", time.Minute); err != nil {
			t.Fatal(err)
		}
	}
}

func awaitPings(t *testing.T, s *Set) {
	poll.Eventually(t, "the pings end", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return !s.isPinging()
	})
}

func TestANodeThatHasClosedItsConnectionsIsLeftForAConnectedOne(t *testing.T) {
	s, nodes := newTLSSet(t)
	first, third := s.all[0], s.all[2]
	connect(t, first, third)
	s.MarkAnswered(third, "")
	s.MarkAnswered(first, "")
	if s.Pick() != first {
		t.Fatal("a connected node is left")
	}

	nodes[0].CloseClientConnections()
	poll.Eventually(t, "the client sees the close", func() bool { return !first.HTTP.Connected() })

	if got := s.Pick(); got != third {
		t.Errorf("got %s, want the connected %s", got.URL, third.URL)
	}
	s.MarkAnswered(third, first.URL)
	if got := s.Pick(); got != first {
		t.Errorf("got %s, want the leader %s", got.URL, first.URL)
	}
}

func TestASlowClusterGetsOnePing(t *testing.T) {
	s, nodes := newTLSSet(t)
	connect(t, s.all...)
	for _, silent := range s.all {
		s.CheckNetwork(silent, time.Hour)
		awaitPings(t, s)
		for _, e := range s.all {
			e.answeredAt = time.Time{}
		}
	}
	if got := nodes[0].requests.Load() + nodes[1].requests.Load() + nodes[2].requests.Load() - 3; got != 1 {
		t.Errorf("%d pings were sent, want 1", got)
	}

	s.CloseSuspects(s.all[0], time.Hour)
	if s.all[0].HTTP.Connected() || !s.all[1].HTTP.Connected() || !s.all[2].HTTP.Connected() {
		t.Error("want only the silent node's connection closed")
	}
}

func TestConnectionsAreWarmedOneAtATimeAndOnlyAfterAPromptPoll(t *testing.T) {
	s, nodes := newTLSSet(t)
	d := NewDiscovery(s, s.tasks)
	afterPoll := func(what string, took time.Duration, want int32) {
		t.Helper()
		d.warmUnlessBusy(took)
		awaitPings(t, s)
		if got := nodes[1].connections.Load() + nodes[2].connections.Load(); got != want {
			t.Fatalf("%s: %d spare connections, want %d", what, got, want)
		}
	}
	afterPoll("without a lease", time.Second, 0)
	d.warmUntil = time.Now().Add(time.Hour)
	afterPoll("after a slow poll", time.Second+maxQueueing, 0)
	afterPoll("after a prompt poll", time.Second, 1)
	afterPoll("after another", time.Second, 2)
	s.all[1].closeIdle()
	afterPoll("after a spare has restarted", time.Second, 3)
	afterPoll("with all connected", time.Second, 3)
}

func TestASpareThatStaysDownGetsFewPings(t *testing.T) {
	s, nodes := newTLSSet(t)
	nodes[1].down.Store(true)
	now := time.Now()
	for range 3 * quickPings {
		s.pingDueSpare(now)
		awaitPings(t, s)
	}
	if got := s.all[1].failedPings; got != quickPings {
		t.Errorf("%d pings have failed, want %d", got, quickPings)
	}
}

func TestAHoldersPollFollowsARenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(Set)
		d := NewDiscovery(s, nil)
		s.NoteRenewal(0)
		time.Sleep(time.Second)
		if d.claimPoll(time.Now()) {
			t.Fatal("a poll begins between two renewals")
		}
		s.NoteRenewal(0)
		if !d.claimPoll(time.Now()) {
			t.Fatal("no poll follows the renewal")
		}
	})
}

func TestPollsGiveWayToRenewals(t *testing.T) {
	s, nodes := newTLSSet(t)
	d := NewDiscovery(s, s.tasks)
	polls := func(what string, want bool) {
		t.Helper()
		before := nodes[0].requests.Load()
		_, _ = d.askUnlessDisturbing(t.Context(), s.all[0]) // the answer is no list of members
		if got := nodes[0].requests.Load() > before; got != want {
			t.Fatalf("%s: a poll was sent: %v", what, got)
		}
	}
	renewalTakes := func(took time.Duration) {
		s.NoteRenewal(took)
		s.renewal.at = time.Now().Add(time.Hour)
		d.lastPollAt = s.renewal.at
	}
	renewalTakes(0)
	polls("without a connection", false)
	connect(t, s.all[0])
	polls("on an idle connection", true)
	renewalTakes(slowRenewal)
	polls("after a slow renewal", false)
	d.lastPollAt = time.Now().Add(-maxPollPause)
	polls("after the longest pause", true)
}

func TestAHintCostsARenewalNoHandshake(t *testing.T) {
	s, _ := newTLSSet(t)
	follower, leader := s.all[0], s.all[1]
	connect(t, follower)
	s.MarkAnswered(follower, leader.URL)
	if got := s.PickConnected(); got != follower {
		t.Errorf("got %s, want the connected %s", got.URL, follower.URL)
	}
	connect(t, leader)
	s.MarkAnswered(follower, leader.URL)
	if got := s.PickConnected(); got != leader {
		t.Errorf("got %s, want the leader %s", got.URL, leader.URL)
	}
}

func TestAGatewayThatClosesAConnectionStaysInUse(t *testing.T) {
	s, _ := newTLSSet(t)
	s.configuredCount = 1
	gateway, member := s.all[0], s.all[1]
	connect(t, member)
	s.MarkAnswered(member, "")
	s.MarkAnswered(gateway, "")
	if got := s.Pick(); got != gateway {
		t.Errorf("got %s, want the gateway %s", got.URL, gateway.URL)
	}
}

func TestAnOverdueAttemptIsFollowedByOneAtTheLeaderThatThePingHasNamed(t *testing.T) {
	s, _ := newTLSSet(t)
	connect(t, s.all...)
	s.CheckNetwork(s.all[0], time.Hour)
	awaitPings(t, s)
	s.MarkSilent(s.all[0])
	if got := s.Pick(); got != s.all[2] {
		t.Errorf("got %s, want the leader %s", got.URL, s.all[2].URL)
	}
}

func TestClientsThatLoseTheirNodeSpreadOverTheConnectedOnes(t *testing.T) {
	s, _ := newTLSSet(t)
	connect(t, s.all...)
	chosen := map[*Endpoint]bool{}
	for range 100 {
		for _, e := range s.all {
			s.MarkAnswered(e, "")
		}
		s.current = s.all[0]
		s.MarkFailed(s.all[0], "")
		chosen[s.Pick()] = true
	}
	if len(chosen) != 2 || chosen[s.all[0]] {
		t.Errorf("%d nodes were chosen, want the other two", len(chosen))
	}
}

func TestSilenceWithoutAnyAnswerClosesAllIdleConnections(t *testing.T) {
	s, _ := newTLSSet(t)
	connect(t, s.all...)
	s.CloseSuspects(s.all[0], time.Hour)
	for _, e := range s.all {
		if e.HTTP.Connected() {
			t.Errorf("%s is still connected", e.URL)
		}
	}
}

func TestAnAnswerFromBeforeTheCheckKeepsNoConnection(t *testing.T) {
	s, _ := newTLSSet(t)
	connect(t, s.all...)
	s.all[2].answeredAt = time.Now().Add(-45 * time.Minute)
	s.CloseSuspects(s.all[0], time.Hour)
	if s.all[1].HTTP.Connected() {
		t.Error("a connection that the NAT may have forgotten is kept")
	}
}

func TestACheckThatIsAnsweredAfterItsCallDoesNotCountForTheNext(t *testing.T) {
	s, nodes := newTLSSet(t)
	connect(t, s.all...)
	nodes[1].delay.Lock()
	s.CheckNetwork(s.all[0], time.Hour)
	s.MarkAnswered(s.all[0], "")
	nodes[1].delay.Unlock()
	awaitPings(t, s)

	s.CheckNetwork(s.all[0], time.Hour)
	awaitPings(t, s)
	if got := nodes[1].requests.Load() - 1; got != 2 {
		t.Errorf("%d pings were sent, want 2", got)
	}
}
