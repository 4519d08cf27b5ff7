package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// cutLog takes a snapshot, and keeps only one entry.
func (n *simNode) cutLog() {
	n.s.t.Helper()
	mb := n.life.Member()
	if err := mb.Backoff.Reload(func(c *raft.ReloadableConfig) { c.TrailingLogs = 1 }); err != nil {
		n.s.t.Fatal(err)
	}
	if err := mb.Raft.Snapshot().Error(); err != nil {
		n.s.t.Fatal(err)
	}
}

func (s *simSnapshots) deleteAll() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = raft.NewInmemSnapshotStore()
}

// Nothing has a deadline, so nothing commits, and the last entry is a change of the members.
func TestAnIdleClusterReplacesDeletedSnapshots(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		time.Sleep(time.Second)
		for _, n := range s.nodes {
			n.cutLog()
		}
		if err := l.life.Member().Raft.AddVoter("id1", "n1", 0, 0).Error(); err != nil {
			t.Fatal(err)
		}

		for _, n := range s.nodes {
			n.snaps.deleteAll()
		}

		time.Sleep(time.Second + time.Millisecond)
		for _, n := range s.nodes {
			if own := n.PeerStatus(); !strings.Contains(own.Problem, "(the newest snapshot). Don't restart") || own.Unfit || n.Ready() != nil {
				t.Errorf("%s says %q, unfit: %v, ready: %v", n.id, own.Problem, own.Unfit, n.Ready())
			}
		}
		time.Sleep(15 * time.Second)
		for _, n := range s.nodes {
			if all, _ := n.snaps.List(); len(all) == 0 || n.PeerStatus().Problem != "" {
				t.Errorf("%s has %d snapshots, and says %q", n.id, len(all), n.PeerStatus().Problem)
			}
		}
	})
}

func TestAHungLookForFilesDoesNotBlockTheStatus(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		l.cutLog()
		hang := make(chan struct{})
		l.snaps.hang.Store(&hang)
		defer close(hang)
		hang <- struct{}{} // a look has arrived, and the next one stays
		time.Sleep(time.Minute)

		members, err := l.Members(t.Context())

		if err != nil || len(members) != 3 || l.PeerStatus().Problem != "" {
			t.Errorf("got %+v, %v", members, err)
		}
	})
}

func TestARemovedNodeMayLoseItsFiles(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		n := s.followers(s.leader())[0]
		time.Sleep(time.Second)
		n.cutLog()
		n.life.MarkRemoved()

		n.snaps.deleteAll()

		time.Sleep(time.Second + time.Millisecond)
		if problem := n.report.files.Problem(); problem != "" {
			t.Error(problem)
		}
	})
}
