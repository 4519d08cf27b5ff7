package cluster

import (
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/fsm"
	"fencepost/scripts/testkit/bubble"
)

func TestP9_ANonvoterConfirmsNoRead(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		nonvoter, voter := s.followers(l)[0], s.followers(l)[1]
		if err := l.life.Member().Raft.DemoteVoter(raft.ServerID(nonvoter.id), 0, 0).Error(); err != nil {
			t.Fatal(err)
		}
		if _, _, err := l.lease("db"); err != nil {
			t.Fatal(err)
		}
		s.cut(voter)
		if _, _, err := l.lease("db"); !errors.Is(err, ErrNoLeader) {
			t.Errorf("with only a non-voter's answers, a read ends with %v", err)
		}
	})
}

// A pause is dealt with before the process counts as running again.
func TestP7_APauseIsCountedBeforeItIsOver(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		p := newPauses(200 * time.Millisecond)
		p.stamp.Store(int64(-time.Hour))
		seen := make(chan bool, 1)
		go p.watch(t.Context(), func() {
			select {
			case seen <- p.running():
			default:
			}
		})
		// watch stamps when it begins; then it stands still, as far as it can see.
		synctest.Wait()
		p.stamp.Store(int64(-time.Hour))
		if <-seen {
			t.Fatal("while the pause was dealt with, the process already counted as running")
		}
	})
}

// A node that has heard of no leader does not call what it knows fresh.
func TestStaleReadBeforeAnyContactSaysSo(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		n := newNode(DefaultConfig(), http.DefaultTransport)
		defer n.life.Close()
		time.Sleep(time.Minute)
		info, err := n.Read(t.Context(), true, func(*fsm.State) {})
		if err != nil || info.Lag < time.Minute {
			t.Fatalf("lag %s, %v", info.Lag, err)
		}
	})
}

func TestP9_ARestartedNodeReportsALargeLagUntilItHasCaughtUp(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		f := s.followers(s.leader())[0]
		f.crash()
		time.Sleep(12 * time.Second)
		f.restart()
		s.cut(f)
		time.Sleep(169 * time.Millisecond)
		if info, err := f.Read(t.Context(), true, func(*fsm.State) {}); err != nil || info.Lag.Milliseconds() != 1_000_000_000_000 {
			t.Errorf("before it has caught up: lag %s, %v", info.Lag, err)
		}
		s.connectAll()
		time.Sleep(5 * time.Second)
		if info, err := f.Read(t.Context(), true, func(*fsm.State) {}); err != nil || info.Lag > time.Second {
			t.Errorf("afterwards: lag %s, %v", info.Lag, err)
		}
	})
}

// The new leader has stored the grant, but has not learnt that it was committed.
func TestP9_ANewLeadersOldCommitIndexHidesNoLag(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		successor := s.followers(l)[0]
		restarted := s.followers(l)[1]
		// The leader may update a member's record at a round time. That entry would tell the successor of the commit.
		time.Sleep(time.Second + time.Microsecond)
		restarted.crash()
		l.mustAcquire("job", time.Hour)
		l.crash()
		time.Sleep(12 * time.Second)
		read := func(n *simNode) (granted bool, lag time.Duration) {
			info, err := n.Read(t.Context(), true, func(s *fsm.State) { _, granted = s.Lease("job") })
			if err != nil {
				t.Fatal(err)
			}
			return granted, info.Lag
		}
		if granted, _ := read(successor); granted {
			t.Fatal("the successor has learnt of the commit")
		}
		successor.store.each.Store(int64(5 * time.Millisecond))
		restarted.store.each.Store(int64(5 * time.Millisecond))

		restarted.restart()

		for range 20_000 {
			time.Sleep(time.Millisecond)
			granted, lag := read(restarted)
			if lag == unknownLag {
				continue
			}
			if !granted {
				t.Errorf("it lacks a grant from 12s ago, and has a lag of %s", lag)
			}
			return
		}
		t.Error("it has not caught up")
	})
}
