package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

func TestElectionPartitionHeal(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		first := s.leader()
		g := first.mustAcquire("db", time.Minute)
		if o, err := first.put("k", g.Token, "v1"); err != nil || o.Code != fsmpb.Code_CODE_OK {
			t.Fatal(o, err)
		}
		s.cut(first)
		second := s.leader(first)
		l, _, err := second.lease("db")
		if err != nil || l == nil || l.LastToken != g.Token || !l.HasHolders() {
			t.Fatalf("the lease on the next leader: %+v %v", l, err)
		}
		if o, err := second.put("k", g.Token, "v2"); err != nil || o.Code != fsmpb.Code_CODE_OK {
			t.Fatal(o, err)
		}
		s.connectAll()
		s.sameEverywhere()
	})
}

// Of two acquisitions the later committed has the greater token, whoever leads
// and whatever was lost on the way.
func TestP1_TokensRiseOverFailovers(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		var last uint64
		for round := range 20 {
			l := s.leader()
			for i := range 5 {
				g := l.mustAcquire(fmt.Sprintf("r%d/%d", round, i), 100*time.Millisecond)
				if g.Token <= last {
					t.Fatalf("round %d: token %d after %d", round, g.Token, last)
				}
				last = g.Token
			}
			l.crash()
			s.leader(l)
			l.restart()
		}
		s.sameEverywhere()
	})
}

// A lease goes on where it was: on the next leader, on the one after, and after
// a restart of all.
func TestP8_RemainingTimeSurvivesFailover(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		g := l.mustAcquire("db", time.Minute)
		time.Sleep(20 * time.Second)
		check := func(when string, n *simNode, ran time.Duration) {
			t.Helper()
			lease, left, err := n.lease("db")
			if err != nil || lease == nil || lease.LastToken != g.Token {
				t.Fatalf("%s: %+v %v", when, lease, err)
			}
			// Not less than was promised; and longer only by what the failovers
			// took: two leaderless seconds each at the most.
			if want := time.Minute - ran; left < want-time.Second || left > want+5*time.Second {
				t.Fatalf("%s: %s left, want about %s", when, left, want)
			}
			t.Logf("%s: %s left", when, left)
		}
		check("before", l, 20*time.Second)
		l.crash()
		second := s.leader(l)
		check("on the next leader", second, 20*time.Second)
		l.restart()
		time.Sleep(5 * time.Second)
		second.crash()
		third := s.leader(second)
		check("on the one after", third, 25*time.Second)
		second.restart()
		for _, n := range s.nodes {
			n.crash()
		}
		time.Sleep(time.Hour) // nobody leads: the clock stands still
		for _, n := range s.nodes {
			n.restart()
		}
		check("after a restart of all", s.leader(), 25*time.Second)
	})
}

// A lease ends at its deadline: never before, and at once when it has come.
func TestP7_ExpiryIsExact(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		for i := range 20 {
			sent := time.Now()
			name := fmt.Sprintf("x%d", i)
			l.mustAcquire(name, 700*time.Millisecond)
			for {
				lease, _, err := l.lease(name)
				if err != nil {
					t.Fatal(err)
				}
				if !lease.HasHolders() {
					break
				}
				time.Sleep(time.Millisecond)
			}
			if lived := time.Since(sent); lived < 700*time.Millisecond || lived > 730*time.Millisecond {
				t.Fatalf("a lease of 700ms was seen ended after %s", lived)
			}
		}
	})
}

// A leader whose disk stands still for longer than a TTL, but not long enough
// to be given up, ends no lease whose holder kept renewing; a dead holder's
// lease lives longer by the stall and no more.
func TestP7_StallExpiresNoLiveHolder(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		live := l.mustAcquire("live", 3*time.Second)
		l.mustAcquire("dead", 3*time.Second)
		stop := make(chan struct{})
		refused := make(chan *fsmpb.Outcome, 1)
		go func() {
			for {
				select {
				case <-stop:
					close(refused)
					return
				case <-time.After(time.Second):
				}
				if o, err := l.renew("live", live.Token); err == nil && o.Code != fsmpb.Code_CODE_OK {
					refused <- o
					<-stop
					close(refused)
					return
				}
			}
		}()
		time.Sleep(1500 * time.Millisecond)
		resume := s.stallCommits(l)
		time.Sleep(4500 * time.Millisecond) // under the watchdog's bound
		resume()
		time.Sleep(time.Second)
		if now := s.leader(); now != l {
			t.Fatal("the stall was meant to be survived by the leader")
		}
		lease, _, err := l.lease("live")
		if err != nil || !lease.HasHolders() || lease.LastToken != live.Token {
			t.Fatalf("the live holder's lease after the stall: %+v %v", lease, err)
		}
		time.Sleep(3500 * time.Millisecond)
		if lease, _, err = l.lease("dead"); err != nil || lease.HasHolders() {
			t.Fatalf("the dead holder's lease is still there: %+v %v", lease, err)
		}
		close(stop)
		if o := <-refused; o != nil {
			t.Fatalf("a renewal was refused: %v", o)
		}
	})
}

// A leader that was cut off answers no read and no renewal once another may
// have taken its place; not even from requests that it had before.
func TestP10_DeposedLeaderAnswersNothing(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		old := s.leader()
		g := old.mustAcquire("db", 2*time.Second)
		s.cut(old)
		synctest.Wait() // for answers that were on their way
		cutAt := time.Now()
		var answeredRead, answeredRenewal time.Time
		for time.Since(cutAt) < 5*time.Second {
			if _, _, err := old.lease("db"); err == nil {
				answeredRead = time.Now()
			} else if !errors.Is(err, ErrNoLeader) {
				t.Fatalf("a read that was not answered: %v", err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
			_, err := old.Renew(ctx, []*fsmpb.Renewal{{Name: "db", Token: g.Token}}, RenewOptions{})
			cancel()
			if err == nil {
				answeredRenewal = time.Now()
			} else if !errors.Is(err, ErrNoLeader) && !errors.Is(err, ErrOutcomeUnknown) {
				t.Fatalf("a renewal that was not answered: %v", err)
			}
			time.Sleep(5 * time.Millisecond)
		}
		if !answeredRead.IsZero() || !answeredRenewal.IsZero() {
			t.Fatalf("cut off at %s, a read was answered at %s, a renewal at %s", cutAt, answeredRead, answeredRenewal)
		}
		next := s.leader(old)
		if o, err := next.acquire("db", time.Second, ""); err != nil || o.Code != fsmpb.Code_CODE_OK {
			// The lease ran out on the majority's side: 2 s plus the failover.
			t.Fatalf("the majority cannot go on: %v %v", o, err)
		}
	})
}

// What a cut-off leader was asked ends as unknown, and either happened or did
// not: the same key tells (P11), and a new leader never has it twice.
func TestP11_UnknownIsSettledByTheKey(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		for round := range 10 {
			old := s.leader()
			type result struct {
				o   *fsmpb.Outcome
				err error
			}
			key := fmt.Sprintf("key%d", round)
			got := make(chan result, 1)
			if round%2 == 0 {
				s.cut(old)
			}
			go func() {
				o, err := old.acquire("r"+key, time.Minute, key)
				got <- result{o, err}
			}()
			if round%2 == 1 {
				time.Sleep(time.Duration(round) * 100 * time.Microsecond)
				s.cut(old)
			}
			first := <-got
			next := s.leader(old)
			again, err := next.acquire("r"+key, time.Minute, key)
			if err != nil || again.Code != fsmpb.Code_CODE_OK {
				t.Fatalf("round %d: the repetition: %v %v", round, again, err)
			}
			if first.err == nil && first.o.Token != again.Token {
				t.Fatalf("round %d: answered token %d, then %d", round, first.o.Token, again.Token)
			}
			third, err := next.acquire("r"+key, time.Minute, key)
			if err != nil || third.Token != again.Token {
				t.Fatalf("round %d: the second repetition: %v %v", round, third, err)
			}
			s.connectAll()
		}
		s.sameEverywhere()
	})
}

// A node whose log write never returns ends itself, and the others go on; no
// renewing holder loses its lease.
func TestHungDiskEndsTheNode(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		g := l.mustAcquire("db", 10*time.Second)
		resume := l.store.stall()
		began := time.Now()
		l.mustAcquire("other", time.Minute) // the followers store it
		next := s.leader(l)
		if took := time.Since(began); took > 5500*time.Millisecond+2*time.Second {
			t.Fatalf("another led after %s", took)
		}
		time.Sleep(time.Second) // it may have handed over just before
		l.mu.Lock()
		why := l.exited
		l.mu.Unlock()
		if why == "" {
			t.Fatal("the node with the hung disk did not end itself")
		}
		if o, err := next.renew("db", g.Token); err != nil || o.Code != fsmpb.Code_CODE_OK {
			t.Fatalf("the holder's renewal on the next leader: %v %v", o, err)
		}
		resume() // the process is gone in reality; here its goroutines must end
		if o, err := next.acquire("other", time.Second, ""); err != nil || o.Code != fsmpb.Code_CODE_LEASE_HELD {
			t.Fatalf("the lease that was granted while the disk hung: %v %v", o, err)
		}
	})
}

// Renewals that arrive while a round is in flight go into the log together.
func TestRenewalsShareEntries(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		const holders = 200
		tokens := make([]uint64, holders)
		for i := range tokens {
			tokens[i] = l.mustAcquire(fmt.Sprintf("h%d", i), time.Minute).Token
		}
		before := l.Status().Index
		done := make(chan error, holders)
		for i := range tokens {
			go func() {
				o, err := l.renew(fmt.Sprintf("h%d", i), tokens[i])
				if err == nil && o.Code != fsmpb.Code_CODE_OK {
					err = fmt.Errorf("renewal refused: %v", o)
				}
				done <- err
			}()
		}
		for range tokens {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
		if entries := l.Status().Index - before; entries > holders/4 {
			t.Fatalf("%d renewals took %d entries", holders, entries)
		}
	})
}

// The log is cut, and a node that was away catches up from a snapshot.
func TestCompactionAndCatchUp(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		var behind *simNode
		for _, n := range s.nodes {
			n.cfg.SnapshotEntries, n.cfg.TrailingEntries, n.cfg.TrailingBytes = 300, MinTrailingEntries, 1
			if n != l {
				behind = n
			}
		}
		behind.crash()
		g := l.mustAcquire("db", time.Hour)
		for i := range 1000 {
			if o, err := l.put(fmt.Sprintf("k%d", i%10), g.Token, "v"); err != nil || o.Code != fsmpb.Code_CODE_OK {
				t.Fatal(o, err)
			}
		}
		time.Sleep(3 * snapshotCheck)
		if first, _ := l.store.FirstIndex(); first < 300 {
			t.Fatalf("the log still begins at %d", first)
		}
		behind.restart()
		s.sameEverywhere()
	})
}

// A quiet cluster with a lease keeps its clock moving, and an empty one does not
// write at all beyond the digests.
func TestIdleClusterIsQuiet(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		time.Sleep(time.Second)
		before := l.Status().Index
		time.Sleep(100 * time.Second)
		if n := l.Status().Index - before; n > 12 {
			t.Fatalf("%d entries in 100 idle seconds", n)
		}
		l.mustAcquire("db", time.Hour)
		var clock uint64
		l.machine.View(func(st *fsm.State) { clock = st.ClockMS() })
		for range 20 {
			time.Sleep(time.Second + 10*time.Millisecond)
			synctest.Wait()
			var now uint64
			l.machine.View(func(st *fsm.State) { now = st.ClockMS() })
			if now <= clock {
				t.Fatalf("the clock stood at %d for a second", now)
			}
			clock = now
		}
	})
}

// A planned stop hands leadership over: nobody waits for an election.
func TestCloseHandsOver(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		began := time.Now()
		l.stop()
		s.leader(l)
		if took := time.Since(began); took > 250*time.Millisecond {
			t.Fatalf("another node led only after %s", took)
		}
		if _, err := l.acquire("x", time.Second, ""); !errors.Is(err, ErrShuttingDown) {
			t.Fatalf("a closed node answered %v", err)
		}
	})
}
