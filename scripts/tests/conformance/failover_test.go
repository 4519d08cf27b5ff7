//go:build conformance && linux

package conformance

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// atTheLeader starts a cluster, and an adapter that asks the leader first.
func (s *scene) atTheLeader() (*adapter, *nodes.Node) {
	s.ownCluster()
	leader := s.cluster.Leader()
	urls, i := strings.Split(s.endpoints(), ","), slices.Index(s.cluster.Nodes, leader)
	urls[0], urls[i] = urls[i], urls[0]
	return s.connect(fields{"endpoints": strings.Join(urls, ",")}), leader
}

func leaderKill(s *scene) { s.outlivesTheLeader(func(n *nodes.Node) { s.cluster.Kill(n) }) }
func hungLeader(s *scene) { s.outlivesTheLeader(func(n *nodes.Node) { s.cluster.Pause(n) }) }

// outlivesTheLeader checks a holder, its write, and a watch.
func (s *scene) outlivesTheLeader(harm func(*nodes.Node)) {
	a, leader := s.atTheLeader()
	name, from := s.name("job"), s.index()
	lease := a.hold(name, 2*longTTL)
	watch := a.send("watch", fields{"prefix": s.name(""), "from": from})
	watch.event("seen")
	harm(leader)
	lease.put(s.name("k"), "v", fields{"if_version": 0}).want("ok")
	equal(s, "the leader has changed", s.cluster.Leader() != leader, true)
	s.renewed(lease)
	s.stillHolds(lease, name)
	lease.finish()
	s.free(name)
	equal(s, "the events", s.story(from), "granted put released")
	s.sawAll(watch, from)
}

func placeOverAFailover(s *scene) {
	a, leader := s.atTheLeader()
	name := s.name("job")
	token := s.take(name)
	waiters, tickets := s.lineUp(a, name)
	s.cluster.Kill(leader)
	equal(s, "the leader has changed", s.cluster.Leader() != leader, true)
	s.servedInTurn(waiters, tickets, func() { s.release(name, token) })
}

// No renewal is due, so nothing but their polls tells the holder and the waiter of the new nodes.
func allNodesAreReplaced(s *scene) {
	s.ownCluster()
	name, old, other := s.name("job"), slices.Clone(s.cluster.Nodes), newScene(s.TB, s.command, s.cluster)
	lease := s.connect().hold(name, time.Hour)
	waiter := other.connect().ask(name, time.Hour, forever)
	tickets := s.queue(name, 1)
	for range old {
		_, err := s.cluster.Add()
		s.must(err)
	}
	all := s.cluster.Nodes
	defer func() { s.cluster.Nodes = all }()
	for i, n := range old {
		added := all[len(old)+i]
		s.cluster.Nodes = all[i : len(old)+i+1]
		s.addFront(added.HTTP, nil)
		other.addFront(added.HTTP, nil)
		s.cluster.StartAll()
		if i == len(old)-1 {
			s.toldOf(added)
			other.toldOf(added)
		}
		s.observe()
		poll.Eventually(s.TB, n.Name+" is removed", func() bool {
			err := s.observer.RemoveMember(s.ctx(), n.Name, false)
			return err == nil || errors.Is(err, client.ErrNotFound)
		})
		if i > 0 { // a removed node may also go on running
			s.cluster.Kill(n)
		}
	}
	s.servedInTurn([]*call{waiter}, tickets, func() {
		lease.put(s.name("k"), "v").want("ok")
		lease.finish()
	})
}

// toldOf waits for the client's second poll that lists the node. By then it has dealt with the first.
func (s *scene) toldOf(n *nodes.Node) {
	poll.Eventually(s.TB, "the client polls the members", func() bool {
		return len(s.proxy.Seen(func(x *exchange) bool {
			return members(x) && x.Status() == 200 && bytes.Contains(x.Answer().Body, []byte(n.HTTP))
		})) >= 2
	})
}
