package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/datadir"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/testtools"
)

// moveTo restarts all nodes at these addresses, each with these peers. One whose address is "down" stays down.
func (s *sim) moveTo(addresses []string, peersOf func(i int) []string) {
	for _, n := range s.nodes {
		n.crash()
	}
	time.Sleep(5 * time.Second) // so that no search looks at the servers any more
	for i := range s.nodes {
		s.servers[i].Addr = addresses[i]
	}
	for i, n := range s.nodes {
		if name := n.cfg.Name; addresses[i] != "down" {
			n.boot(s.servers[i], func(c *Config) {
				c.Name = name
				for _, peer := range peersOf(i) {
					c.Peers = append(c.Peers, "http://"+peer+":80")
				}
			})
		}
	}
	s.connectAll()
	for _, n := range s.nodes {
		n.trans.Connect(n.trans.LocalAddr(), n.trans)
	}
}

// inSimThatMoves is inSim with a leader, and the token of a lease "db".
func inSimThatMoves(t *testing.T, run func(t *testing.T, s *sim, l *simNode, token uint64)) {
	testtools.SkipRaftAddressRace(t)
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		run(t, s, l, l.mustAcquire("db", time.Minute).Token)
	})
}

// In every order of old and new addresses, with and without a node that stays down, the nodes elect a
// leader and record their addresses. All keep their votes.
func TestP7_P9_NodesMoveInEveryWay(t *testing.T) {
	places := []string{"n1", "n2", "n3", "x", "y", "z", "down"}
	for _, a := range places[:4] {
		for _, b := range places[:5] {
			for _, c := range places {
				addresses := []string{a, b, c}
				if a == b || a == c || b == c || b == "x" || c == "x" || c == "y" || testing.Short() && b != "n1" {
					continue
				}
				t.Run(strings.Join(addresses, ","), func(t *testing.T) {
					inSimThatMoves(t, func(t *testing.T, s *sim, _ *simNode, token uint64) {
						s.moveTo(addresses, func(int) []string { return addresses })
						s.checkMoved(token)
					})
				})
			}
		}
	}
}

func (s *sim) checkMoved(token uint64) {
	s.t.Helper()
	l := s.leader()
	term := l.Status().Term
	time.Sleep(5 * time.Second)
	for _, n := range s.nodes {
		if n.down {
			continue
		}
		if err := l.Correct(s.t.Context(), n.cfg.ownRecord(n.identity.Get())); err != nil {
			s.t.Fatalf("record %s: %v", n.id, err)
		}
	}
	time.Sleep(5 * time.Second)
	if o, err := l.renew("db", token); err != nil || o.Code != fsmpb.Code_CODE_OK || l.Status().Term != term {
		s.t.Fatalf("renewal: %v, %v, in term %d after %d", o, err, l.Status().Term, term)
	}
	for _, n := range s.nodes {
		server, _ := l.life.Member().Server(n.id)
		if server.ID == "" || server.Suffrage != raft.Voter || !n.down && string(server.Address) != n.cfg.RaftAddr {
			s.t.Errorf("Raft has %s as %+v", n.id, server)
		}
		if routes, _ := n.life.Member().Transport.Routes(); !n.down && len(routes) > 0 {
			s.t.Errorf("%s still has the routes %v", n.id, routes)
		}
	}
}

// The only node that can win knows no new address. It learns one from the other's candidacy.
func TestANodeWithoutPeersLearnsFromACandidate(t *testing.T) {
	inSimThatMoves(t, func(t *testing.T, s *sim, l *simNode, token uint64) {
		behind, down := s.followers(l)[0], s.followers(l)[1]
		behind.crash()
		l.mustAcquire("more", time.Minute)
		addresses := []string{"x", "y", "z"}
		addresses[slices.Index(s.nodes, down)] = "down"
		s.moveTo(addresses, func(i int) []string {
			if s.nodes[i] == behind {
				return addresses
			}
			return nil
		})
		s.checkMoved(token)
	})
}

// One follower has the other's recorded address, and so gets the appends for both.
func TestP9_OneNodeIsNotCountedForTwo(t *testing.T) {
	testtools.SkipRaftAddressRace(t)
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		up, down := s.followers(l)[0], s.followers(l)[1]
		down.crash()
		l.trans.Connect(raft.ServerAddress(down.cfg.RaftAddr), up.trans)
		index := l.life.Member().Raft.LastIndex()
		l.mustAcquire("db", time.Minute)
		time.Sleep(5 * time.Second)
		mb, term := l.life.Member(), l.Status().Term
		if got := mb.Transport.Matched(raft.ServerID(down.id), term); got > index || mb.AnswersHeartbeats(down.id) {
			t.Errorf("the node that is down since entry %d has acknowledged %d; healthy: %v", index, got, mb.AnswersHeartbeats(down.id))
		}
	})
}

func TestP1_AVoteDoesNotPassToTheCandidatesSuccessorAtItsAddress(t *testing.T) {
	testtools.SkipRaftAddressRace(t)
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		voter, other := s.followers(l)[0], s.followers(l)[1]
		l.crash()
		other.crash()
		time.Sleep(5 * time.Second)
		_, candidates := raft.NewInmemTransport("a")
		candidates.Connect("voter", voter.trans)
		voter.trans.Connect("a", candidates)
		var there atomic.Pointer[raft.RPCHeader]
		go func() { // the voter checks who is at that address
			for {
				select {
				case probe := <-candidates.Consumer():
					answer := *there.Load()
					answer.Addr = []byte(`a {"boot":"1"}`) // its address, and its description
					probe.Respond(&raft.RequestPreVoteResponse{RPCHeader: answer}, nil)
				case <-t.Context().Done():
					return
				}
			}
		}()
		term := voter.Status().Term + 1
		for i, id := range []string{l.id, l.id, other.id} {
			header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte("a")}
			there.Store(&header)
			var vote raft.RequestVoteResponse
			err := candidates.RequestVote("", "voter", &raft.RequestVoteRequest{RPCHeader: header, Term: term, LastLogTerm: term - 1, LastLogIndex: 1000}, &vote)
			if err != nil || vote.Granted != (id == l.id) {
				t.Errorf("request %d, of %s: granted %v, %v", i, id, vote.Granted, err)
			}
		}
		l.restart()
		other.restart()
		s.leader()
	})
}

// A leader that advertises a follower's address by mistake doesn't take it from that follower.
func TestP9_AnAddressIsNotTakenFromAMemberThatAnswersThere(t *testing.T) {
	testtools.SkipRaftAddressRace(t)
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		victim := s.followers(l)[0]
		mistaken := l.addressed(victim.cfg.RaftAddr, l.cfg.HTTPAddr)
		mb := l.life.Member()
		if err := l.members.joinNow(t.Context(), mb, mistaken); !errors.Is(err, ErrUnproven) {
			t.Errorf("got %v", err)
		}
		if server, _ := mb.Server(victim.id); string(server.Address) != victim.cfg.RaftAddr {
			t.Errorf("Raft has %+v", server)
		}
	})
}

// A wiped node replaces its former self, and not the member that is down and had its address.
func TestP9_AWipedNodeAtAnotherMembersAddressReplacesOnlyItself(t *testing.T) {
	testtools.SkipRaftAddressRace(t)
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		for _, server := range []datadir.Server{{ID: "wiped", Addr: "n4"}, {ID: "down", Addr: "n5"}} {
			if err := l.Join(t.Context(), &fsmpb.Node{Name: server.Addr, Id: server.ID, RaftAddr: server.Addr, HttpAddr: "h:1"}); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(5 * time.Second)
		if err := l.Join(t.Context(), &fsmpb.Node{Name: "n4", Id: "new", RaftAddr: "n5", HttpAddr: "h:1"}); err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprint(l.life.Member().Configuration().Servers[3:])
		if want := "[{Nonvoter down unknown/down} {Nonvoter new n5}]"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}

// A copy of a member's data directory runs at an address in --peers, and so does the member itself.
func TestP9_AMemberThatAnswersAtItsAddressGetsNoOther(t *testing.T) {
	testtools.SkipRaftAddressRace(t)
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		n := s.followers(l)[0]
		l.trans.Connect("copy", n.trans)
		mb := l.life.Member()
		err := l.locator.LocateMember(t.Context(), n.id, []string{"copy"})
		if routes, _ := mb.Transport.Routes(); len(routes) > 0 || err != nil {
			t.Errorf("got the routes %v, and %v", routes, err)
		}
	})
}

func TestProblemsAreToldOnlyIfNoElectionCanBeExpected(t *testing.T) {
	testtools.SkipRaftAddressRace(t)
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		l.crash()
		for range 300 {
			if got := s.followers(l)[0].Problems(); len(got) > 0 {
				t.Fatalf("during a failover: %q", got)
			}
			time.Sleep(10 * time.Millisecond)
		}
		s.moveTo([]string{"x", "y", "z"}, func(int) []string { return []string{"typo"} })
		time.Sleep(2 * time.Second)
		got := strings.Join(s.nodes[0].Problems(), "\n")
		for _, want := range []string{"does not answer at its recorded Raft address n2", "--peers has http://typo:80", "this node has moved"} {
			if !strings.Contains(got, want) {
				t.Errorf("no %q in\n%s", want, got)
			}
		}
		s.moveTo([]string{"n1", "n2", "n3"}, func(int) []string { return nil })
		if got := s.leader().Problems(); len(got) > 0 {
			t.Errorf("with a leader: %q", got)
		}
	})
}
