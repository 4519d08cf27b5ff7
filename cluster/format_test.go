package cluster

import (
	"errors"
	"strings"
	"testing"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// inMixedSim is inSim with one follower that has announced an older format. old is its place among the servers.
func inMixedSim(t *testing.T, understands uint32, run func(t *testing.T, s *sim, old int)) {
	old := -1
	inSimOn(t, func(s *sim) {
		s.changeRecord = func(place int, node *fsmpb.Node) {
			if old < 0 && !s.nodes[place].Status().IsLeader {
				old = place
				node.Understands = understands
			}
		}
	}, func(t *testing.T, s *sim) { run(t, s, old) })
}

// neededSince is the newest format that an entry after this index needs.
func (n *simNode) neededSince(index uint64) (format uint32) {
	for i := index + 1; i <= n.Status().Index; i++ {
		if c := n.command(i); c != nil {
			format = max(format, fsm.Needs(c))
		}
	}
	return format
}

func (n *simNode) recordAs(understands uint32) *fsmpb.Node {
	node := n.cfg.ownRecord(n.identity.Get())
	node.Understands = understands
	return node
}

func TestP14_TheFormatIsRecordedAfterTheLastUpgrade(t *testing.T) {
	inMixedSim(t, 3, func(t *testing.T, s *sim, old int) {
		l := s.leader()
		time.Sleep(5 * time.Second)
		if err := l.Correct(t.Context(), s.nodes[old].recordAs(3)); err != nil {
			t.Fatalf("a member of the older version is refused: %v", err)
		}
		if got := l.neededSince(0); got >= fsm.SinceUseFormat {
			t.Fatalf("beside an older member, an entry needs format %d", got)
		}
		if err := l.Correct(t.Context(), s.nodes[old].recordAs(fsm.Understands)); err != nil {
			t.Fatal(err)
		}
		if got := l.members.recordedFormat(); got != fsm.Understands {
			t.Errorf("the cluster has recorded format %d, want %d", got, fsm.Understands)
		}
		s.sameEverywhere()
	})
}

func TestP14_ANodeOlderThanTheFormatInUseIsRefused(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		old := s.followers(l)[0]
		member := old.recordAs(1)
		wiped := old.recordAs(1)
		wiped.Id = "wiped"
		stranger := &fsmpb.Node{Name: "n4", Id: "id4", RaftAddr: "n4", HttpAddr: "n4:80", Voter: true, Understands: 1}
		old.crash()
		time.Sleep(5 * time.Second)
		for _, err := range []error{l.Join(t.Context(), stranger), l.Join(t.Context(), wiped), l.Correct(t.Context(), member)} {
			if !errors.Is(err, ErrNotEligible) {
				t.Errorf("got %v, want a refusal", err)
			}
		}
		if !l.proposer.allUnderstand(fsm.Understands) || len(l.machine.Members()) != 3 || l.machine.Member(member.Id) == nil {
			t.Errorf("the members have changed to %v", l.machine.Members())
		}
		if got := l.neededSince(0); got != fsm.Understands {
			t.Errorf("the old member would not exit: the log has only format %d", got)
		}
		if got := strings.Join(l.Problems(), "\n"); !strings.Contains(got, "n4 is refused") {
			t.Errorf("the status says %q", got)
		}

		// The member has exited, and asks no more.
		time.Sleep(time.Minute)
		if got := l.Problems(); len(got) != 1 || !strings.HasPrefix(got[0], member.Name+" is refused") || !strings.Contains(got[0], "Install") {
			t.Errorf("a minute later the status says %q", got)
		}
		old.restart()
		time.Sleep(time.Minute)
		if got := l.Problems(); len(got) != 0 {
			t.Errorf("after its upgrade the status says %q", got)
		}
	})
}

func TestAFounderWithoutARecordHoldsNoCommandBack(t *testing.T) {
	inBootingSim(t, func(*sim) {}, func(t *testing.T, s *sim) {
		s.nodes[2].crash()
		l := s.leader()
		if _, err := l.deletePrefix("k", 0, "once"); err != nil || l.machine.Member(s.nodes[2].id) != nil {
			t.Errorf("got %v, with the members %v", err, l.machine.Members())
		}
	})
}
