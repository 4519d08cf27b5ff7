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
	node := n.cfg.ownRecord(n.identity.get())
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
	for _, inUse := range []uint32{3, fsm.Understands} {
		inMixedSim(t, inUse, func(t *testing.T, s *sim, old int) {
			l := s.leader()
			from := l.Status().Index
			if inUse == fsm.Understands {
				from = 0 // the entry that has recorded the format stops the old member
			}
			member := s.nodes[old].recordAs(1)
			wiped := s.nodes[old].recordAs(1)
			wiped.Id = "wiped"
			stranger := &fsmpb.Node{Name: "n4", Id: "id4", RaftAddr: "n4", HttpAddr: "n4:80", Voter: true, Understands: 1}
			s.nodes[old].crash()
			time.Sleep(5 * time.Second)
			for _, err := range []error{l.Join(t.Context(), stranger), l.Join(t.Context(), wiped), l.Correct(t.Context(), member)} {
				if !errors.Is(err, ErrNotEligible) {
					t.Errorf("format %d: got %v, want a refusal", inUse, err)
				}
			}
			if !l.AllUnderstand(inUse) || len(l.machine.Members()) != 3 || l.machine.Member(member.Id) == nil {
				t.Errorf("format %d: the members have changed to %v", inUse, l.machine.Members())
			}
			if got := l.neededSince(from); got != inUse {
				t.Errorf("the old member would exit at an entry of format %d, but the log has only format %d", inUse, got)
			}
			if got := strings.Join(l.Problems(), "\n"); !strings.Contains(got, "n4 is refused") {
				t.Errorf("format %d: the status says %q", inUse, got)
			}

			// The member has exited, and asks no more.
			time.Sleep(time.Minute)
			if got := l.Problems(); len(got) != 1 || !strings.HasPrefix(got[0], member.Name+" is refused") || !strings.Contains(got[0], "Install") {
				t.Errorf("format %d: a minute later the status says %q", inUse, got)
			}
			s.nodes[old].restart()
			time.Sleep(time.Minute)
			if got := l.Problems(); len(got) != 0 {
				t.Errorf("format %d: after its upgrade the status says %q", inUse, got)
			}
		})
	}
}
