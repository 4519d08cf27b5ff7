package cluster

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/fsm"
	"fencepost/scripts/testkit/poll"
)

// lossyNetwork loses the Raft messages that a test chooses. Their senders wait for the timeout.
type lossyNetwork struct {
	rule atomic.Pointer[func(from, to string, message any) bool]
	lost atomic.Int64
}

func (n *lossyNetwork) lose(rule func(from, to string, message any) bool) { n.rule.Store(&rule) }

type lossyTransport struct {
	*raft.InmemTransport
	net *lossyNetwork
}

func (t lossyTransport) send(to raft.ServerAddress, message any, send func() error) error {
	if rule := t.net.rule.Load(); rule != nil && (*rule)(string(t.LocalAddr()), string(to), message) {
		t.net.lost.Add(1)
		time.Sleep(DefaultConfig().RPC)
		return errors.New("timeout")
	}
	return send()
}

func (t lossyTransport) AppendEntries(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
	return t.send(to, q, func() error { return t.InmemTransport.AppendEntries(id, to, q, r) })
}

func (t lossyTransport) TimeoutNow(id raft.ServerID, to raft.ServerAddress, q *raft.TimeoutNowRequest, r *raft.TimeoutNowResponse) error {
	return t.send(to, q, func() error { return t.InmemTransport.TimeoutNow(id, to, q, r) })
}

// InstallSnapshot takes time, so that an endless loop of snapshots does not stop the fake clock.
func (t lossyTransport) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, q *raft.InstallSnapshotRequest, r *raft.InstallSnapshotResponse, data io.Reader) error {
	time.Sleep(100 * time.Millisecond)
	return t.InmemTransport.InstallSnapshot(id, to, q, r, data)
}

func (n *lossyNetwork) connect(s *sim) {
	s.wire = func(cfg Config) simTransport { return lossyTransport{s.nodes[cfg.Name[1]-'1'].trans, n} }
}

// inLossySim is inSim for a test that must lose at least one message.
func inLossySim(t *testing.T, run func(*testing.T, *sim, *lossyNetwork)) {
	network := new(lossyNetwork)
	inSimOn(t, network.connect, func(t *testing.T, s *sim) {
		run(t, s, network)
		if network.lost.Load() == 0 {
			t.Error("no message was lost")
		}
	})
}

func entryBytes(message any) (size int) {
	if q, ok := message.(*raft.AppendEntriesRequest); ok {
		for _, e := range q.Entries {
			size += 1 + len(e.Data)
		}
	}
	return size
}

// servesWithin demands a grant, in fake time, of a leader other than those named.
func (s *sim) servesWithin(bound time.Duration, except ...*simNode) {
	s.t.Helper()
	began := time.Now()
	s.leader(except...).mustAcquire(fmt.Sprint("served/", began.UnixNano()), time.Minute)
	if took := time.Since(began); took > bound {
		s.t.Fatalf("the cluster served after %s, want %s at most", took, bound)
	}
}

func TestATransferToAStalledFollowerStopsNobody(t *testing.T) {
	inLossySim(t, func(t *testing.T, s *sim, network *lossyNetwork) {
		l := s.leader()
		stalled := s.followers(l)[0].cfg.Name
		time.Sleep(time.Second)
		network.lose(func(_, to string, _ any) bool { return to == stalled })
		l.mustAcquire("db", time.Minute)
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() {
			for range 3 {
				if _, err := l.Transfer(t.Context(), stalled); !errors.Is(err, ErrNotEligible) {
					t.Errorf("transfer: %v", err)
				}
			}
		})
		for range 100 {
			time.Sleep(50 * time.Millisecond)
			s.servesWithin(10 * time.Millisecond)
		}
	})
}

func TestALeaderThatMustGoPassesOverAStalledFollower(t *testing.T) {
	for why, leave := range map[string]func(*simNode){
		"transfer": func(l *simNode) { _, _ = l.Transfer(l.s.t.Context(), "") },
		"removal":  func(l *simNode) { _ = l.Remove(l.s.t.Context(), l.cfg.Name, true) },
		"shutdown": func(l *simNode) { l.transfers.handOverBeforeStop(l.life.Member()) },
		"full disk": func(l *simNode) {
			for tried := map[string]int{}; len(tried) < 2 && l.Status().IsLeader && l.transfers.tryHandOver(l.s.t.Context(), l.life.Member(), "full", tried); {
			}
		},
	} {
		for i := range 2 {
			t.Run(fmt.Sprint(why, i), func(t *testing.T) {
				inLossySim(t, func(t *testing.T, s *sim, network *lossyNetwork) {
					l := s.leader()
					stalled := s.followers(l)[i]
					time.Sleep(time.Second)
					network.lose(func(_, to string, _ any) bool { return to == stalled.cfg.Name })
					l.mustAcquire("db", time.Minute)
					leave(l)
					s.servesWithin(l.cfg.Election, l, stalled)
				})
			})
		}
	}
}

func TestALeaderWhoseEntriesAreLostGivesWay(t *testing.T) {
	inLossySim(t, func(t *testing.T, s *sim, network *lossyNetwork) {
		l := s.leader()
		g := l.mustAcquire("db", 4*time.Second)
		network.lose(func(from, _ string, m any) bool { return from == l.cfg.Name && entryBytes(m) > 0 })
		s.servesWithin(8*time.Second, l)
		if lease, _, err := s.leader(l).lease("db"); err != nil || !lease.HasHolders() || lease.LastToken != g.Token {
			t.Errorf("the lease afterwards: %+v, %v", lease, err)
		}
		s.sameEverywhere()
	})
}

func TestALeaderWhoseDiskHangsGivesWayBeforeTheDiskBound(t *testing.T) {
	inSimOn(t, func(s *sim) { s.change = func(c *Config) { c.DiskBound = time.Hour } }, func(t *testing.T, s *sim) {
		l := s.leader()
		l.mustAcquire("db", time.Minute)
		defer l.store.stall()()
		s.servesWithin(8*time.Second, l)
	})
}

func TestALeaderWhoseRaftIsStuckGivesWayAndExits(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		l.mustAcquire("db", time.Minute)
		unstick := make(chan struct{})
		defer close(unstick)
		r := l.life.Member().Raft
		r.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
			if _, ok := o.Data.(raft.PeerObservation); ok {
				<-unstick // on Raft's main goroutine
			}
			return false
		}))
		r.AddNonvoter("id9", "n9", 0, 0)
		s.servesWithin(8*time.Second, l)
		time.Sleep((stuckDiskBounds + 1) * l.cfg.DiskBound)
		if !l.isGone() {
			t.Error("the stuck node has not exited")
		}
	})
}

func TestAnIdleLeaderStays(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		term := s.leader().Status().Term
		time.Sleep(3 * digestEvery)
		if now := s.leader().Status().Term; now != term {
			t.Errorf("term %d, was %d", now, term)
		}
	})
}

// No other leader could commit either, and this one still answers reads.
func TestALeaderWaitsForFullFollowersAndGoesOnAtOnce(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		term := l.Status().Term
		full := pathError("write", syscall.ENOSPC)
		for _, f := range s.followers(l) {
			f.store.fails(full)
		}
		if _, err := l.acquire("db", time.Minute, ""); !errors.Is(err, ErrOutcomeUnknown) {
			t.Fatalf("with two full disks: %v", err)
		}
		time.Sleep(12 * time.Second)
		s.followers(l)[0].store.fails(nil)
		s.servesWithin(time.Second)
		if now := l.Status().Term; now != term {
			t.Errorf("term %d, was %d", now, term)
		}
	})
}

// Its heartbeats arrive all the time. Afterwards, the link is too slow for all that it lacks in one message.
func TestAFollowerThatLostEntriesForLongCatchesUpAtOnce(t *testing.T) {
	inLossySim(t, func(t *testing.T, s *sim, network *lossyNetwork) {
		l := s.leader()
		f := s.followers(l)[0]
		g := l.mustAcquire("db", time.Hour)
		network.lose(func(_, to string, m any) bool { return to == f.cfg.Name && entryBytes(m) > 0 })
		for range 8 {
			if _, err := l.put("k", g.Token, strings.Repeat("v", 500_000)); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(35 * time.Second)
		network.lose(func(_, _ string, m any) bool { return entryBytes(m) > 3<<20 })
		want := l.Status().Index
		time.Sleep(l.cfg.RPC + time.Second)
		if got := f.Status().Index; got < want {
			t.Errorf("the follower is at %d, want %d", got, want)
		}
	})
}

// appendTicks puts entries into a leader's log, and returns the future of the last one.
func (n *simNode) appendTicks(count uint64) (last raft.Future) {
	data, err := fsm.Encode(n.machine.Tick())
	if err != nil {
		n.s.t.Fatal(err)
	}
	for range count {
		last = n.life.Member().Raft.Apply(data, 0)
	}
	return last
}

func TestP14_ADivergentFollowerCatchesUpFromASnapshot(t *testing.T) {
	// How far the divergent entries reach beyond the snapshot. 300 is more than compaction leaves.
	for _, beyond := range []uint64{0, 1, 100, 300} {
		t.Run(fmt.Sprint(beyond), func(t *testing.T) {
			inSimOn(t, func(s *sim) {
				new(lossyNetwork).connect(s)
				s.change = func(c *Config) { c.TrailingEntries = 256 }
			}, func(t *testing.T, s *sim) {
				old := s.leader()
				oldTerm := old.Status().Term
				s.sameEverywhere()
				s.cut(old)
				if old.appendTicks(700).Error() == nil {
					t.Fatal("a leader that is cut off has committed")
				}
				l := s.leader(old)
				r, at := l.life.Member().Raft, old.life.Member().Raft.LastIndex()-beyond
				if err := errors.Join(l.appendTicks(at-r.LastIndex()).Error(), r.Snapshot().Error()); err != nil {
					t.Fatal(err)
				}
				s.connectAll()
				time.Sleep(time.Second)
				l.mustAcquire("db", time.Minute)
				s.sameEverywhere()
				if got := old.machine.SnapshotsLoaded.Load(); got != 1 {
					t.Errorf("it has installed %d snapshots, want 1", got)
				}
				if entry := new(raft.Log); old.store.GetLog(at, entry) == nil && entry.Term == oldTerm {
					t.Errorf("it keeps divergent entry %d, and would send it to others as a leader", at)
				}
			})
		})
	}
}

func TestAFollowerThatMissedAPromotionVotesForThatNode(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		promoted, behind := s.followers(l)[0], s.followers(l)[1]
		r, id := l.life.Member().Raft, raft.ServerID(promoted.id)
		if err := r.DemoteVoter(id, 0, 0).Error(); err != nil {
			t.Fatal(err)
		}
		s.cut(behind)
		if err := r.AddVoter(id, raft.ServerAddress(promoted.cfg.RaftAddr), 0, 0).Error(); err != nil {
			t.Fatal(err)
		}
		l.crash()
		if behind.life.Member().Votes(promoted.id) {
			t.Fatal("the follower has not missed the promotion")
		}
		s.connectAll()
		s.servesWithin(3*time.Second, l)
	})
}

// The receiver lacks an entry, so it cannot win, and the third node needs its vote.
func TestALeaderThatFreezesWhileItSendsASnapshotIsReplaced(t *testing.T) {
	for _, state := range []raft.RaftState{raft.Follower, raft.Candidate} {
		t.Run(state.String(), func(t *testing.T) {
			inSim(t, func(t *testing.T, s *sim) {
				l := s.leader()
				f := s.followers(l)[0]
				s.cut(f)
				l.mustAcquire("db", time.Minute)
				poll.Eventually(t, "the receiver is a "+state.String(), func() bool { return f.life.Member().Raft.State() == state })
				data, frozen := io.Pipe()
				defer frozen.Close()
				sender, at := attackerOf(f)
				q := &raft.InstallSnapshotRequest{
					RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(l.id), Addr: []byte(l.cfg.RaftAddr)},
					Term:      l.Status().Term, SnapshotVersion: 1, Configuration: raft.EncodeConfiguration(l.life.Member().Configuration()), Size: 1 << 20,
				}
				go sender.InstallSnapshot("", at, q, new(raft.InstallSnapshotResponse), data)
				if _, err := frozen.Write([]byte("the first bytes")); err != nil {
					t.Fatal(err)
				}
				l.crash()
				s.connectAll()
				s.servesWithin(l.cfg.RPC+2*time.Second, l)
			})
		})
	}
}

func TestAFullFollowerDoesNotKeepAStalledLeaderInOffice(t *testing.T) {
	inLossySim(t, func(t *testing.T, s *sim, network *lossyNetwork) {
		l := s.leader()
		term, unreached := l.Status().Term, s.followers(l)[1].cfg.Name
		s.followers(l)[0].store.fails(pathError("write", syscall.ENOSPC))
		network.lose(func(_, to string, m any) bool { return to == unreached && entryBytes(m) > 0 })
		if _, err := l.acquire("db", time.Minute, ""); err == nil || l.life.Member().Leads(term) {
			t.Errorf("the leader has not resigned; the acquire ended with %v", err)
		}
	})
}

func TestP10_ALateTransferDeposesNoLaterLeader(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		s.sameEverywhere()
		former, term := s.followers(l)[0], l.Status().Term
		sender, at := attackerOf(s.followers(l)[1])
		err := sender.TimeoutNow("", at, &raft.TimeoutNowRequest{RPCHeader: former.life.Member().RPCHeader(former.id)}, new(raft.TimeoutNowResponse))
		time.Sleep(time.Second)
		if !errors.Is(err, raft.ErrLeadershipLost) || !l.life.Member().Leads(term) {
			t.Errorf("the late message got %v, and the term is %d, was %d", err, l.Status().Term, term)
		}
	})
}
