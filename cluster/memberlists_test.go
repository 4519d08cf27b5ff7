package cluster

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// restartWithList gives a node a snapshot of the present state, with other members.
func (n *simNode) restartWithList(change func(servers []raft.Server) []raft.Server) {
	if err := n.life.Member().Raft.Snapshot().Error(); err != nil {
		n.s.t.Fatal(err)
	}
	n.crash()
	stored, _ := n.snaps.List()
	stored[0].Configuration.Servers = change(slices.Clone(stored[0].Configuration.Servers))
	n.restart()
}

func (n *simNode) reportedLists() (ids []string) {
	for _, m := range n.roster.Members(n.s.t.Context()) {
		if m.Problem == otherMembersProblem && !m.Healthy {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

func TestP9_ANodeWithAnotherMemberListIsNamedAndGetsNoLeadership(t *testing.T) {
	for name, change := range map[string]func(*raft.Server){
		"member":  func(s *raft.Server) { s.ID = "former" },
		"vote":    func(s *raft.Server) { s.Suffrage = raft.Nonvoter },
		"address": func(s *raft.Server) { s.Address = "former" },
	} {
		for _, finder := range []string{"leader", "node"} {
			t.Run(name+" found by the "+finder, func(t *testing.T) {
				setUp := func(s *sim) {
					s.refuses = func(asks, _ *simNode) error {
						if node := asks.now.Load(); finder == "leader" && (node == nil || !node.Status().IsLeader) {
							return errors.New("the follower cannot ask")
						}
						return nil
					}
				}
				inSimOn(t, setUp, func(t *testing.T, s *sim) {
					l := s.leader()
					wrong, sound := s.followers(l)[0], s.followers(l)[1]
					time.Sleep(time.Second)
					wrong.restartWithList(func(servers []raft.Server) []raft.Server {
						change(&servers[slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == sound.id })])
						return servers
					})
					time.Sleep(5 * time.Second)
					if got := wrong.PeerStatus().Unfit; got != (finder == "node") {
						t.Errorf("it calls itself unfit: %t", got)
					}
					if got := l.reportedLists(); !slices.Equal(got, []string{wrong.id}) {
						t.Fatalf("the status names %v, want %s", got, wrong.id)
					}
					if _, err := l.Transfer(t.Context(), wrong.cfg.Name); !errors.Is(err, ErrNotEligible) {
						t.Errorf("the transfer: %v", err)
					}
					wrong.setDown(true) // only its API
					defer wrong.setDown(false)
					sound.crash()
					time.Sleep(3 * time.Second)
					if to, ok := l.transfers.successor(t.Context(), l.life.Member(), nil); ok {
						t.Errorf("a stopping leader would hand over to %s", to.ID)
					}
				})
			})
		}
	}
}

// A leader whose certificate has expired, for example, can ask no follower how it is.
func TestP9_ANodeWithAnotherMemberListRefusesTheHandOverOfALeaderThatCannotAsk(t *testing.T) {
	var unreachable atomic.Bool
	setUp := func(s *sim) {
		s.refuses = func(_, _ *simNode) error {
			if unreachable.Load() {
				return errors.New("the API does not answer")
			}
			return nil
		}
	}
	inSimOn(t, setUp, func(t *testing.T, s *sim) {
		l := s.leader()
		mb := l.life.Member()
		place := slices.Index(s.nodes, l)
		wrong := s.nodes[(place+1)%3]
		sound := s.nodes[(place+2)%3]
		time.Sleep(time.Second)
		wrong.restartWithList(func(servers []raft.Server) []raft.Server {
			return slices.DeleteFunc(servers, func(s raft.Server) bool { return string(s.ID) == sound.id })
		})
		time.Sleep(5 * time.Second)
		unreachable.Store(true)
		if first, _ := l.transfers.successor(t.Context(), mb, nil); first.ID != wrong.id {
			t.Fatalf("the leader's first choice is %q, want %s", first.ID, wrong.id)
		}

		l.transfers.handOverBeforeStop(mb)

		if got := s.leader(); got != sound {
			t.Errorf("%s leads, want %s", got.id, sound.id)
		}
	})
}

func TestAChangeOfMembersInProgressIsNoProblem(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		slow := s.followers(l)[0]
		time.Sleep(time.Second)
		defer slow.store.stall()()
		if err := l.life.Member().Raft.AddNonvoter("id4", "n4", 0, 0).Error(); err != nil {
			t.Fatal(err)
		}
		if len(slow.PeerStatus().Members) != 3 {
			t.Fatal("the slow node has the change")
		}
		if got := l.reportedLists(); len(got) > 0 {
			t.Errorf("the status names %v", got)
		}
	})
}

func TestALateJoinOfAFormerIdentityEvictsNoVoter(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		restarting := s.followers(l)[0]
		restarting.crash()
		time.Sleep(3 * time.Second)
		cfg := restarting.cfg
		err := l.Join(t.Context(), &fsmpb.Node{Name: cfg.Name, Id: "former", RaftAddr: cfg.RaftAddr, HttpAddr: cfg.HTTPAddr, Voter: true, Understands: fsm.Understands})
		if votes := l.life.Member().Votes(restarting.id); !errors.Is(err, ErrUnproven) || !votes {
			t.Errorf("got %v, and the member has its vote: %t", err, votes)
		}
	})
}
