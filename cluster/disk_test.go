package cluster

import (
	"context"
	"fmt"
	"io/fs"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/fsm/fsmpb"
)

// Known cases of disks that are full or fail.

// pathError is what the operating system says about a write.
func pathError(op string, errno syscall.Errno) error {
	return &fs.PathError{Op: op, Path: "raft.db", Err: errno}
}

// fails makes each write of entries fail so; nil: none.
func (s *simStore) fails(err error) {
	if err == nil {
		s.failing.Store(nil)
		return
	}
	s.failing.Store(&err)
}

// asked tries until an acquire is answered, and says how long that took.
func (s *sim) asked(name string, except ...*simNode) (token uint64, took time.Duration) {
	s.t.Helper()
	for began := time.Now(); time.Since(began) < time.Minute; time.Sleep(10 * time.Millisecond) {
		for _, n := range s.nodes {
			if n.lead.clockReading.Load() == nil {
				continue
			}
			ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
			r, err := n.Acquire(ctx, time.Now(), &fsmpb.Acquire{Name: name, Holder: "h", TtlMs: 3_600_000}, AcquireOptions{})
			cancel()
			if err == nil && r.Outcome.Code == fsmpb.Code_CODE_OK {
				return r.Outcome.Token, time.Since(began)
			}
		}
	}
	s.t.Fatalf("no acquire of %s was answered in a minute", name)
	return 0, 0
}

// The leader's disk is full: another leads at once, and the full one neither comes
// back into office nor ends. It says so, and takes part again when there is room.
func TestP9_TheLeadersDiskIsFull(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		full := s.leader()
		held := full.mustAcquire("held", time.Hour)
		full.store.fails(pathError("write", syscall.ENOSPC))
		if o, err := full.acquire("lost", time.Hour, "k"); err == nil {
			t.Fatalf("acknowledged, and not on the disk: %v", o)
		}
		next := s.leader(full)
		if why := full.Ready(); why == nil || !strings.Contains(why.Error(), "no room on the disk") {
			t.Errorf("the full node is ready: %v", why)
		}
		for i := range 60 {
			if o, err := next.acquire(fmt.Sprint("a", i), time.Hour, ""); err != nil || o.Code != fsmpb.Code_CODE_OK {
				t.Fatalf("acquire %d: %v %v", i, o, err)
			}
			if full.life.Member().Raft.State() == raft.Leader {
				t.Fatal("the full node leads again")
			}
			time.Sleep(time.Second)
		}
		if o, err := next.renew("held", held.Token); err != nil || o.Code != fsmpb.Code_CODE_OK {
			t.Fatalf("a renewal: %v %v", o, err)
		}
		if got := gauge(t, full.Node, "fencepost_disk_full"); got != 1 {
			t.Errorf("the gauge says %v", got)
		}
		full.store.fails(nil)
		time.Sleep(15 * time.Second) // Raft waits up to 10.24 s between tries
		s.sameEverywhere()
		if why := full.Ready(); why != nil || full.exited != "" {
			t.Errorf("with room again: %v, ended: %q", why, full.exited)
		}
	})
}

// Two of three are full: nothing is acknowledged, nobody ends, and all goes on when
// one has room again.
func TestP9_TwoOfThreeAreFull(t *testing.T) {
	for _, leads := range []bool{true, false} {
		t.Run(fmt.Sprint("the leader is one of them: ", leads), func(t *testing.T) {
			inSim(t, func(t *testing.T, s *sim) {
				l := s.leader()
				before := l.mustAcquire("before", time.Hour)
				var full []*simNode
				if leads {
					full = append(full, l)
				}
				for _, n := range s.nodes {
					if n != l && len(full) < 2 {
						full = append(full, n)
					}
				}
				for _, n := range full {
					n.store.fails(pathError("write", syscall.ENOSPC))
				}
				for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
					for _, n := range s.nodes {
						ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
						if r, err := n.Acquire(ctx, time.Now(), &fsmpb.Acquire{Name: "during", Holder: "h", TtlMs: 1000}, AcquireOptions{}); err == nil {
							t.Fatalf("acknowledged with one disk of three: %v", r.Outcome)
						}
						cancel()
					}
				}
				full[0].store.fails(nil)
				token, took := s.asked("after")
				if token <= before.Token || took > 15*time.Second {
					t.Errorf("token %d after %d, served again after %s", token, before.Token, took)
				}
				full[1].store.fails(nil)
				time.Sleep(15 * time.Second)
				l = s.leader()
				if lease, _, err := l.lease("before"); err != nil || lease.LastToken != before.Token {
					t.Errorf("what was acknowledged before: %+v %v", lease, err)
				}
				s.sameEverywhere()
				for _, n := range s.nodes {
					if n.exited != "" {
						t.Errorf("%s ended: %s", n.id, n.exited)
					}
				}
			})
		})
	}
}

// A disk that fails otherwise is not tried again: the process ends, whatever was
// being written, and answers nothing more.
func TestP9_ADiskThatFailsEndsTheNode(t *testing.T) {
	for name, failure := range map[string]error{
		"a write": pathError("write", syscall.EIO), "a flush": syscall.EIO, "read-only": pathError("write", syscall.EROFS),
		"a flush without room": syscall.ENOSPC, // what it dropped had been taken
	} {
		t.Run(name, func(t *testing.T) {
			inSim(t, func(t *testing.T, s *sim) {
				l := s.leader()
				l.store.fails(failure)
				if o, err := l.acquire("a", time.Hour, ""); err == nil {
					t.Fatalf("acknowledged: %v", o)
				}
				l.mu.Lock()
				why := l.exited
				l.mu.Unlock()
				if !strings.Contains(why, "the log cannot be written") || !strings.Contains(why, failure.Error()) {
					t.Errorf("ended with %q", why)
				}
				l.store.fails(nil) // a second flush would say that all is well
				if err := l.life.Member().Store.LogStore.StoreLog(&raft.Log{Index: 1 << 40}); err == nil {
					t.Error("the disk is used again")
				}
				s.leader(l)
			})
		})
	}
}

// gauge is the value of a metric, or of the one with this label.
func gauge(t *testing.T, n *Node, name string, label ...string) float64 {
	t.Helper()
	families, err := n.metrics.registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			if f.GetName() == name && (len(label) == 0 || m.GetLabel()[0].GetValue() == label[0]) {
				return m.GetGauge().GetValue() + m.GetCounter().GetValue()
			}
		}
	}
	t.Fatalf("no metric %s %q", name, label)
	return 0
}

// countWins counts the elections that the node wins from now on. Polling would miss a leader that steps down at once.
func (n *simNode) countWins() *atomic.Int32 {
	wins := new(atomic.Int32)
	n.life.Member().Raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if state, ok := o.Data.(raft.RaftState); ok && state == raft.Leader {
			wins.Add(1)
		}
		return false
	}))
	return wins
}

// A node may have to win once to learn that its disk is full.
func TestFullNodesStandAgainOnlyWhenTheyHaveRoom(t *testing.T) {
	for staysFull := range 3 {
		inSim(t, func(t *testing.T, s *sim) {
			l := s.leader()
			var wins []*atomic.Int32
			for _, n := range s.nodes {
				wins = append(wins, n.countWins())
				n.store.fails(pathError("write", syscall.ENOSPC))
			}
			if o, err := l.acquire("lost", time.Hour, ""); err == nil {
				t.Fatalf("acknowledged, and on no disk: %v", o)
			}
			time.Sleep(time.Minute)
			for i, n := range s.nodes {
				if got := wins[i].Load(); got > 1 {
					t.Errorf("%s won %d elections with a full disk", n.id, got)
				}
				if problems := n.Problems(); len(problems) > 0 {
					t.Errorf("%s blames something other than its disk: %q", n.id, problems)
				}
				if i != staysFull {
					n.store.fails(nil)
				}
			}
			s.asked("after")
		})
	}
}

// Right after its write has failed, the full node's log is as long as the others',
// and it could win the election; but the others stand first, each time.
func TestAFullNodeLetsOthersStandFirst(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		for round := range 12 {
			full := s.leader()
			wins := full.countWins()
			full.store.fails(pathError("write", syscall.ENOSPC))
			full.acquire(fmt.Sprint("lost", round), time.Hour, "")
			time.Sleep(3 * time.Second)
			if full.life.Member().Raft.State() == raft.Leader {
				t.Fatalf("round %d: it still leads", round)
			}
			s.leader(full)
			if wins.Load() != 0 {
				t.Fatalf("round %d: the full node was elected", round)
			}
			full.store.fails(nil)
			time.Sleep(12 * time.Second)
		}
		s.sameEverywhere()
	})
}

// A leader that is told to stop while its disk hangs must not go on sending
// heartbeats: the watchdog is there to the end.
func TestStoppingOnAHungDiskEndsTheProcess(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		g := l.mustAcquire("db", time.Hour)
		resume := l.store.stall()
		go l.put("k", g.Token, "v")
		time.Sleep(time.Second) // below the disk bound
		closed := make(chan struct{})
		go func() {
			l.Close()
			close(closed)
		}()
		next := s.leader(l)
		time.Sleep(l.cfg.DiskBound)
		l.mu.Lock()
		why := l.exited
		l.mu.Unlock()
		if !strings.Contains(why, "disk is stalled") {
			t.Fatalf("the stopping node ended with %q", why)
		}
		if o, err := next.renew("db", g.Token); err != nil || o.Token != g.Token {
			t.Fatalf("the others do not go on: %v %v", o, err)
		}
		resume()
		<-closed
		l.down = true
	})
}

// Raft goes on with a change of the members in memory when it could not be written,
// past the term in which it led: two such removals are two majorities. So the process
// ends, and the next one has what the log has.
func TestP3_AChangeOfMembersThatCannotBeWrittenEndsTheNode(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		other := s.nodes[0]
		if other == l {
			other = s.nodes[1]
		}
		l.store.full.Store(true)
		err := l.life.Member().Raft.RemoveServer(raft.ServerID(other.id), 0, time.Second).Error() // as Remove asks for it
		l.store.full.Store(false)
		l.mu.Lock()
		defer l.mu.Unlock()
		if err == nil || l.exited == "" {
			t.Errorf("the removal that was in no log: %v; the node has ended itself for %q", err, l.exited)
		}
	})
}
