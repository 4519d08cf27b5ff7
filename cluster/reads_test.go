package cluster

import (
	"testing"
	"testing/synctest"
	"time"

	"fencepost/fsm"
	"fencepost/scripts/testkit/bubble"
)

// A leader that stood still may have been replaced meanwhile. It answers no
// read before it has proven itself with an entry of its own.
func TestP10_ReadAfterAPauseProvesAnew(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		l.mustAcquire("db", time.Hour)
		time.Sleep(100 * time.Millisecond)
		const reads = 10
		entries := 0
		for range reads {
			before := l.life.member.Load().raft.LastIndex()
			if _, _, err := l.lease("db"); err != nil {
				t.Fatal(err)
			}
			if l.life.member.Load().raft.LastIndex() != before {
				entries++ // a Tick can come at the same time
			}
		}
		if entries == reads {
			t.Fatal("ordinary reads went through the log")
		}
		before := l.life.member.Load().raft.LastIndex()
		// As if the ticker had not run for ten leader leases.
		l.lead.pauses.stamp.Store(int64(time.Since(l.lead.pauses.start) - 10*l.cfg.LeaderLease))
		if _, _, err := l.lease("db"); err != nil {
			t.Fatal(err)
		}
		if after := l.life.member.Load().raft.LastIndex(); after <= before {
			t.Fatal("the read after the pause was answered without a proof")
		}
	})
}

// While a non-voter is there, its answers would count in a confirmation of
// leadership: reads go through the log.
func TestP10_ReadsWithANonvoterGoThroughTheLog(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		if err := awaitRaft(t.Context(), nil, l.life.member.Load().raft.AddNonvoter("id9", "n9", 0, 0)); err != nil {
			t.Fatal(err)
		}
		before := l.life.member.Load().raft.LastIndex()
		if _, _, err := l.lease("db"); err != nil {
			t.Fatal(err)
		}
		if after := l.life.member.Load().raft.LastIndex(); after <= before {
			t.Fatal("the read did not go through the log")
		}
	})
}

// A pause is dealt with before the process counts as running again.
func TestP10_APauseDropsReadinessFirst(t *testing.T) {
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
		n := newNode(DefaultConfig())
		defer n.close()
		time.Sleep(time.Minute)
		info, err := n.Read(t.Context(), true, func(*fsm.State) {})
		if err != nil || info.Lag < time.Minute {
			t.Fatalf("lag %s, %v", info.Lag, err)
		}
	})
}
