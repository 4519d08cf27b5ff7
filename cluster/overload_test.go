package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/gate"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// slowDown makes each write to any log take so long.
func (s *sim) slowDown(each time.Duration) {
	for _, n := range s.nodes {
		n.store.each.Store(int64(each))
	}
}

// crowd has so many clients call work again and again, until stop is called.
func crowd(clients int, work func(client, round int)) (stop func()) {
	var wg sync.WaitGroup
	var over atomic.Bool
	for c := range clients {
		wg.Go(func() {
			for round := 0; !over.Load(); round++ {
				work(c, round)
			}
		})
	}
	return func() { over.Store(true); wg.Wait() }
}

// keep renews a lease until stop is closed, a third of its time after each
// answer; an attempt that ends without one is repeated. It reports a refusal.
func (n *simNode) keep(name string, token uint64, ttl time.Duration, stop <-chan struct{}) error {
	for wait := ttl / 3; ; {
		select {
		case <-stop:
			return nil
		case <-time.After(wait):
		}
		wait = ttl / 3
		o, err := n.renew(name, token)
		if err != nil {
			wait = ttl / 30
		} else if o.Code != fsmpb.Code_CODE_OK {
			return fmt.Errorf("a renewal of %s was refused: %v %v", name, o.Code, o.Reason)
		}
	}
}

// A disk that can't carry what is asked of it costs nobody a lease: the renewals go ahead.
func TestP7_OverloadCostsNoLiveHolderItsLease(t *testing.T) {
	const flush = 100 * time.Millisecond
	// Even if every append is full, only half of the clients get a turn before the gate's bound.
	const clients = 2 * maxAppendEntries * int(gate.Bound/flush)
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		const ttl = 3 * time.Second
		stop, kept := make(chan struct{}), make(chan error, 20)
		guard := l.mustAcquire("guard", time.Hour)
		for i := range cap(kept) {
			name := fmt.Sprintf("holder%d", i)
			g := l.mustAcquire(name, ttl)
			go func() { kept <- l.keep(name, g.Token, ttl, stop) }()
		}
		s.slowDown(flush)
		var turnedAway atomic.Int64
		end := crowd(clients, func(client, round int) {
			var err error
			if client%8 == 0 { // writes share entries
				_, err = l.put(fmt.Sprintf("k%d", client), guard.Token, "v")
			} else {
				_, err = l.acquire(fmt.Sprintf("n%d", client), time.Second, "")
			}
			switch {
			case errors.Is(err, ErrOverloaded):
				turnedAway.Add(1)
			case err != nil:
				t.Errorf("client %d: %v", client, err)
			}
		})
		time.Sleep(4 * ttl)
		if free := l.proposer.gate.EnterNow(); free || turnedAway.Load() == 0 {
			t.Errorf("a slot is free: %v; %d were turned away: this was no overload", free, turnedAway.Load())
		}
		close(stop)
		for range cap(kept) {
			if err := <-kept; err != nil {
				t.Error(err)
			}
		}
		s.slowDown(0)
		end()
	})
}

// Ten thousand leases are due in one instant, while others stand in line for
// them. The 200 holders that are alive lose nothing, and everything else is
// there to be had within seconds.
func TestP7_TenThousandDueInOneInstant(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		const living, ttl = 200, 10 * time.Second
		leases := sized[int64](2000, 10_000)
		tokens := make([]uint64, leases)
		acquireAll(t, l, tokens, ttl)
		began := time.Now()
		s.slowDown(4 * time.Millisecond)
		stop, kept := make(chan struct{}), make(chan error, living)
		for i := range living {
			go func() { kept <- l.keep(fmt.Sprint(i), tokens[i], ttl, stop) }()
		}
		time.Sleep(ttl - 200*time.Millisecond)
		var next, early atomic.Int64
		next.Store(living)
		var wg sync.WaitGroup
		for range 500 {
			wg.Go(func() {
				for {
					i := next.Add(1) - 1
					if i >= leases {
						return
					}
					for {
						o, err := l.acquire(fmt.Sprint(i), time.Minute, "")
						if err == nil && o.Code == fsmpb.Code_CODE_OK {
							break
						}
						early.Add(1)
						time.Sleep(20 * time.Millisecond)
					}
					if time.Since(began) < ttl {
						t.Errorf("lease %d was granted again after %s", i, time.Since(began))
					}
				}
			})
		}
		wg.Wait()
		if late := time.Since(began) - ttl; late > 5*time.Second || early.Load() == 0 {
			t.Errorf("the last of them was to be had %s after its time, and %d attempts came early", late, early.Load())
		} else {
			t.Logf("all had again %s after their time", late)
		}
		time.Sleep(time.Until(began.Add(2 * ttl)))
		close(stop)
		for range living {
			if err := <-kept; err != nil {
				t.Error(err)
			}
		}
		l.machine.View(func(st *fsm.State) {
			for i := range living {
				if lease, ok := st.Lease(fmt.Sprint(i)); !ok || !lease.HasHolders() || lease.LastToken != tokens[i] {
					t.Errorf("living holder %d has lost its lease: %+v", i, lease)
				}
			}
		})
		s.slowDown(0)
	})
}

// acquireAll acquires the leases 0, 1, … at one instant of fake time.
func acquireAll(t *testing.T, l *simNode, tokens []uint64, ttl time.Duration) {
	t.Helper()
	began := time.Now()
	var wg sync.WaitGroup
	for client := range 500 {
		wg.Go(func() {
			for i := client; i < len(tokens); i += 500 {
				o, err := l.acquire(fmt.Sprint(i), ttl, "")
				if err != nil || o.Code != fsmpb.Code_CODE_OK {
					t.Errorf("acquire %d: %v %v", i, o, err)
					return
				}
				tokens[i] = o.Token
			}
		})
	}
	wg.Wait()
	if took := time.Since(began); took > 100*time.Millisecond || t.Failed() {
		t.Fatalf("acquiring all took %s: they are not due together", took)
	}
}

// fill takes all slots of the gate, until empty is called.
func (n *simNode) fill() (empty func()) {
	n.s.t.Helper()
	for range gate.Slots {
		if err := n.proposer.gate.Enter(n.s.t.Context(), gate.Leader, time.Second); err != nil {
			n.s.t.Fatal(err)
		}
	}
	return func() {
		for range gate.Slots {
			n.proposer.gate.Leave()
		}
	}
}

// crowded takes all slots of the gate, with one acquisition and one write that wait outside;
// their errors come through the channel.
func crowded(ctx context.Context, s *sim, l *simNode) (empty func(), outside <-chan error) {
	s.t.Helper()
	token := l.mustAcquire("db", time.Hour).Token
	empty = l.fill()
	got := make(chan error, 2)
	go func() {
		_, err := l.Acquire(ctx, time.Now(), &fsmpb.Acquire{Name: "outside", Holder: "h", TtlMs: 60_000}, AcquireOptions{})
		got <- err
	}()
	go func() {
		_, err := l.Write(ctx, time.Now(), putOf("outside", token))
		got <- err
	}()
	synctest.Wait()
	if len(got) != 0 {
		s.t.Fatalf("the acquisition or the write did not wait at the gate: %v", <-got)
	}
	return empty, got
}

// P10: what ends at the gate was not handed over, is answered so, and indeed
// does not happen later.
func TestP10_WhatEndsAtTheGateNeverHappens(t *testing.T) {
	for _, tt := range []struct {
		name string
		end  func(cancel func(), l *simNode)
		want error
	}{
		{"the caller leaves", func(cancel func(), _ *simNode) { cancel() }, ErrOverloaded},
		{"too long", func(func(), *simNode) { time.Sleep(gate.Bound) }, ErrOverloaded},
		{"the node stops", func(_ func(), l *simNode) { l.stop() }, ErrShuttingDown},
		{"it no longer leads", func(_ func(), l *simNode) { l.s.cut(l) }, ErrNoLeader},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inSim(t, func(t *testing.T, s *sim) {
				l := s.leader()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				empty, outside := crowded(ctx, s, l)
				tt.end(cancel, l)
				for range 2 {
					if err := <-outside; !errors.Is(err, tt.want) || errors.Is(err, ErrOutcomeUnknown) {
						t.Fatalf("got %v, want %v", err, tt.want)
					}
				}
				empty()
				time.Sleep(time.Second)
				s.connectAll()
				if lease, _, err := s.leader().lease("outside"); err != nil || lease != nil {
					t.Fatalf("it happened all the same: %+v %v", lease, err)
				}
				s.leader().machine.View(func(st *fsm.State) {
					if k, ok := st.Key("outside"); ok {
						t.Errorf("it was written all the same: %+v", k)
					}
				})
				synctest.Wait()
				if !l.down { // a closed gate admits nobody
					l.fill()() // fails if a slot was lost
				}
			})
		})
	}
}

// Tokens that hold nothing are refused, with the reason, and take no room in the log: those
// that were released, that expired, that are another lease's, and that nobody was given.
func TestP7_DeadTokensNeedNoEntry(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		live := l.mustAcquire("live", time.Hour).Token
		released := l.mustAcquire("released", time.Hour).Token
		l.release("released", released)
		expired := l.mustAcquire("expired", time.Second).Token
		time.Sleep(2 * time.Second)

		ask := []*fsmpb.Renewal{
			{Name: "released", Token: released}, {Name: "expired", Token: expired}, {Name: "never", Token: 1},
			{Name: "released", Token: live}, {Name: "live", Token: 1 << 50},
		}
		before, _ := l.store.LastIndex()
		r, err := l.Renew(t.Context(), ask, RenewOptions{})
		if err != nil {
			t.Fatal(err)
		}
		var got []fsmpb.Reason
		for i, o := range r.Outcome {
			if o.Code != fsmpb.Code_CODE_LEASE_LOST || o.Token != ask[i].Token {
				t.Errorf("%v: got %v", ask[i], o)
			}
			got = append(got, o.Reason)
		}
		want := []fsmpb.Reason{
			fsmpb.Reason_REASON_RELEASED, fsmpb.Reason_REASON_EXPIRED, fsmpb.Reason_REASON_ENDED, fsmpb.Reason_REASON_WRONG_LEASE, fsmpb.Reason_REASON_ENDED,
		}
		if !slices.Equal(got, want) {
			t.Errorf("got  %v\nwant %v", got, want)
		}
		after, _ := l.store.LastIndex()
		for i := before + 1; i <= after; i++ {
			if c := l.command(i); c.GetRenew() != nil {
				t.Errorf("entry %d is a renewal: %v", i, c)
			}
		}

		// Among dead ones a live one is renewed, and everybody gets the own answer.
		r, err = l.Renew(t.Context(), append(ask, &fsmpb.Renewal{Name: "live", Token: live}), RenewOptions{})
		if err != nil || len(r.Outcome) != 6 || r.Outcome[5].Code != fsmpb.Code_CODE_OK || r.Outcome[0].Name != "released" {
			t.Errorf("got %v, %v", r.Outcome, err)
		}
	})
}

// A follower refuses dead tokens by itself, and nothing else.
func TestP7_AFollowerRefusesDeadTokens(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		live := l.mustAcquire("live", time.Hour).Token
		dead := l.mustAcquire("dead", time.Hour).Token
		l.release("dead", dead)
		time.Sleep(time.Second)
		f := s.followers(l)[0]
		if o, err := f.renew("dead", dead); err != nil || o.Code != fsmpb.Code_CODE_LEASE_LOST || o.Reason != fsmpb.Reason_REASON_RELEASED {
			t.Errorf("the dead token: %v %v", o, err)
		}
		for _, token := range []uint64{live, 1 << 50} {
			if o, err := f.renew("live", token); !errors.Is(err, ErrNoLeader) {
				t.Errorf("token %d: %v %v, want ErrNoLeader", token, o, err)
			}
		}
	})
}

// A node that no longer leads, and doesn't know it yet, refuses no token that a newer leader
// may have issued.
func TestP10_ADeposedLeaderRefusesNoNewToken(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		old := s.leader()
		s.cut(old)
		synctest.Wait() // answers that were on their way would still prove that it leads
		if old.life.Member().Raft.State() != raft.Leader {
			t.Fatal("it knows already")
		}
		r, err := old.Renew(t.Context(), []*fsmpb.Renewal{{Name: "new", Token: 1 << 20}}, RenewOptions{})
		if err == nil || errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("got %v, %v; want an error that says that nothing was done", r.Outcome, err)
		}
		s.connectAll()
	})
}

// While writes take all the bytes that may be in flight, a release still gets through. But
// releases have a limit of their own.
func TestP7_AReleaseFindsRoomBesideWrites(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		token := l.mustAcquire("db", time.Hour).Token
		l.proposer.inFlightBytes.Add(l.cfg.MaxInFlightBytes)
		if o, err := l.put("k", token, "v"); !errors.Is(err, ErrOverloaded) {
			t.Errorf("a write: %v %v, want ErrOverloaded", o, err)
		}
		r, err := l.Release(t.Context(), time.Now(), &fsmpb.Release{Name: "db", Token: token})
		if err != nil || !r.Outcome.Released {
			t.Errorf("a release: %v %v", r.Outcome, err)
		}
		l.proposer.inFlightBytes.Add(l.cfg.MaxInFlightBytes)
		if _, err := l.Release(context.Background(), time.Now(), &fsmpb.Release{Name: "db", Token: token}); !errors.Is(err, ErrOverloaded) {
			t.Errorf("a release where twice the limit is in flight: %v", err)
		}
		l.proposer.inFlightBytes.Add(-2 * l.cfg.MaxInFlightBytes)
	})
}
