//go:build conformance && linux

package conformance

import (
	"crypto/rand"
	"crypto/tls"
	"slices"
	"sync/atomic"
	"time"

	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testca"
)

// connectOverTLS returns a client, and the count of the handshakes that it begins.
func (s *scene) connectOverTLS() (*adapter, *atomic.Int64) {
	ca, dir := testca.New(s), s.TempDir()
	cert, err := tls.LoadX509KeyPair(ca.Issue(dir, "node", time.Now().Add(-time.Hour), time.Now().Add(time.Hour), "127.0.0.1"))
	s.must(err)
	handshakes := new(atomic.Int64)
	s.useTLSProxy(&tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		handshakes.Add(1)
		return &cert, nil
	}})
	return s.connect(fields{"tls_ca": ca.Write(dir)}), handshakes
}

// visitAllNodes gives the client a connection to each node, without a wait for its warm ones.
func (s *scene) visitAllNodes(a *adapter) {
	key := s.name("visit/" + rand.Text())
	refused := s.proxy.Inject(to(key), faultproxy.Refuse("no_leader"))
	get := a.get(key)
	poll.Eventually(s, "the client tries every node", func() bool { return s.frontsWith(to(key)) == len(s.cluster.Nodes) })
	refused.Remove()
	get.want("ok")
}

func (s *scene) frontsWith(match faultproxy.Match) int {
	fronts := map[*faultproxy.Front]bool{}
	for _, x := range s.proxy.Seen(match) {
		fronts[x.Front] = true
	}
	return len(fronts)
}

func (s *scene) atMostNew(handshakes *atomic.Int64, before, limit int64) {
	if got := handshakes.Load() - before; got > limit {
		s.timed().Errorf("the client has opened %d connections, want at most %d", got, limit)
	}
}

// No sample leaves this case out, although it starts a cluster.
func failoverCostsFewConnections(s *scene) {
	s.use(nodes.Start(s.TB, s.unsampledConfig()))
	a, handshakes := s.connectOverTLS()
	name := s.name("job")
	lease := a.hold(name, longTTL)
	s.visitAllNodes(a)
	leader := s.cluster.Leader()
	before := handshakes.Load()

	s.proxy.Close(s.proxy.Fronts()[slices.Index(s.cluster.Nodes, leader)])
	s.cluster.Kill(leader)
	lease.put(s.name("k"), "v").want("ok")
	s.renewed(lease)

	equal(s, "the leader has changed", s.cluster.Leader() != leader, true)
	s.atMostNew(handshakes, before, 2)
	s.stillHolds(lease, name)
	lease.finish()
}

// Each renewal is overdue before it is answered, while the nodes answer all else.
func slowClusterKeepsItsConnections(s *scene) {
	const attempts = 10
	a, handshakes := s.connectOverTLS()
	name := s.name("job")
	lease := a.hold(name, 18*time.Second)
	s.visitAllNodes(a)
	before := handshakes.Load()

	slow := s.proxy.Inject(renewals, faultproxy.Delay(3*time.Second))
	poll.Eventually(s, "the client keeps renewing", func() bool {
		lease.running()
		return len(slow.Hits()) >= attempts
	})

	s.atMostNew(handshakes, before, 3) // a poll may need a second connection to each node
	slow.Remove()
	s.stillHolds(lease, name)
	lease.finish()
}

// 'fencepost lock' stops its job soon after the third attempt begins, so the second has to get through.
// The renewal before is slow enough for a ping, whose answer must not vouch for the connections any more.
func natForgetsAllConnections(s *scene) {
	a, _ := s.connectOverTLS()
	name := s.name("job")
	lease := a.hold(name, 18*time.Second)
	s.visitAllNodes(a)
	slow := s.proxy.Inject(faultproxy.First(renewals), faultproxy.Delay(1300*time.Millisecond))
	slow.Applied(s.timed())
	s.renewedSince(lease, slow.Hits()[0].Arrived.Add(-time.Nanosecond))
	known := map[string]bool{}
	for _, x := range s.proxy.Seen(faultproxy.Everything) {
		known[x.RemoteAddr] = true
	}

	forgotten := false // from the next renewal on an old connection; the proxy calls one match at a time
	nat := s.proxy.Inject(func(x *exchange) bool {
		forgotten = forgotten || renewals(x) && known[x.RemoteAddr]
		if !forgotten {
			known[x.RemoteAddr] = true
		}
		return forgotten && known[x.RemoteAddr]
	}, faultproxy.Hang)
	nat.Landed(s)
	s.renewed(lease)

	lost := slices.DeleteFunc(nat.Hits(), func(x *exchange) bool { return !renewals(x) })
	if len(lost) != 1 {
		s.timed().Errorf("%d renewals were sent on forgotten connections, want 1", len(lost))
	}
	nat.Remove()
	s.stillHolds(lease, name)
	lease.finish()
}

func onlyHoldersAndWaitersKeepConnectionsWarm(s *scene) {
	waiting, reading := newScene(s.TB, s.command, s.cluster), newScene(s.TB, s.command, s.cluster)
	holder, _ := s.connectOverTLS()
	waiter, _ := waiting.connectOverTLS()
	reader, _ := reading.connectOverTLS()
	name := s.name("job")
	lease := holder.hold(name, time.Hour)
	wait := waiter.ask(name, time.Hour, forever)

	all := len(s.cluster.Nodes)
	var readAt time.Time
	poll.Within(s.timed(), 2*patience, "the holder and the waiter connect to every node", func() bool {
		if time.Since(readAt) > time.Second {
			reader.get(s.name("k")).want("ok")
			readAt = time.Now()
		}
		return s.frontsWith(faultproxy.Everything) == all && waiting.frontsWith(faultproxy.Everything) == all
	})

	if pings := reading.proxy.Seen(func(x *exchange) bool { return x.URL.Path == "/livez" }); len(pings) > 0 {
		s.timed().Errorf("a client without a lease has sent %d pings", len(pings))
	}
	lease.finish()
	wait.token()
	wait.finish()
}
