package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// A leader of an older version has admitted a second node under a founder's name.
func TestTheStatusNamesAFounderWhoseNameIsTaken(t *testing.T) {
	setUp := func(s *sim) {
		s.change = func(c *Config) { c.Peers = []string{"http://n1:80", "http://n2:80", "http://n3:80"} }
	}
	inSimOn(t, setUp, func(t *testing.T, s *sim) {
		l := s.leader()
		founder, second := s.followers(l)[0], s.followers(l)[1]
		for _, c := range []*fsmpb.Command{
			{Op: &fsmpb.Command_RemoveNode{RemoveNode: &fsmpb.RemoveNode{Name: second.cfg.Name, Id: second.id}}},
			{Op: &fsmpb.Command_SetNode{SetNode: &fsmpb.SetNode{ClusterId: "c1", Node: &fsmpb.Node{
				Name: founder.cfg.Name, Id: second.id, RaftAddr: second.cfg.RaftAddr, HttpAddr: second.cfg.HTTPAddr, Voter: true, Understands: fsm.Understands,
			}}}},
		} {
			if _, err := l.proposer.propose(t.Context(), time.Now(), c); err != nil {
				t.Fatal(err)
			}
		}

		members := l.roster.Members(t.Context())

		if len(members) != 3 {
			t.Fatalf("the members are %+v", members)
		}
		for _, m := range members {
			named := strings.Contains(m.Problem, "stop the one at "+second.cfg.HTTPAddr)
			if named != (m.ID == founder.id) {
				t.Errorf("the founder is %s, and the problem of %s is %q", founder.id, m.ID, m.Problem)
			}
		}
	})
}

func TestAMemberRegistersThoughAnUnrecordedFounderHasItsName(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		mb := l.life.Member()
		member := s.followers(l)[0]
		founder := member.cfg.Name + "-founder"
		if err := awaitRaft(t.Context(), mb.Raft.AddNonvoter(raft.ServerID(founder), "n4", 0, 0)); err != nil {
			t.Fatal(err)
		}

		err := l.Correct(t.Context(), member.cfg.ownRecord(member.identity.Get()))

		if _, stays := mb.Server(founder); err != nil || !stays {
			t.Errorf("got %v, and the founder is still a member: %t", err, stays)
		}
	})
}
