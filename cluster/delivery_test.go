package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"fencepost/cluster/internal/waits"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// holderToken returns the token of the live holder of "db" as this node has applied it, or 0.
func (n *simNode) holderToken() (token uint64) {
	n.machine.View(func(s *fsm.State) {
		if l, ok := s.Lease("db"); ok && l.HasHolders() {
			token = l.FirstToExpire().Token
		}
	})
	return token
}

// attempts returns how many attempts of an acquire of "db" are in the log.
func (n *simNode) attempts(key string) (count uint64) {
	n.machine.View(func(s *fsm.State) { count, _, _ = s.Attempt("", acquireOf(key).Request) })
	return count
}

// abandonDuringStall sends an acquire of "db" while the disks stall, and gives it up after a
// second. If other acquires are sent before it, Raft takes no more entries after them.
func (n *simNode) abandonDuringStall(key string, stall time.Duration, others int) {
	n.s.t.Helper()
	var wg sync.WaitGroup
	defer wg.Wait()
	time.AfterFunc(stall, n.s.stallCommits(n))
	for i := range others {
		wg.Go(func() { _, _ = n.acquire(fmt.Sprint("other", i), time.Hour, "") })
		time.Sleep(10 * time.Millisecond)
	}
	if others > 0 {
		n.life.Member().Raft.Barrier(0) // Raft waits until the disk has it
	}
	ctx, cancel := context.WithTimeout(n.s.t.Context(), time.Second)
	defer cancel()
	if _, err := n.ask(ctx, "db", key, time.Hour, 0); err == nil {
		n.s.t.Fatal("the acquire was answered during the stall")
	}
	time.Sleep(stall)
}

func TestP7_ARepeatThatMissedTheLogCancelsNothing(t *testing.T) {
	for _, failover := range []bool{false, true} {
		t.Run(fmt.Sprint("failover=", failover), func(t *testing.T) {
			inSim(t, func(t *testing.T, s *sim) {
				l := s.leader()
				held, err := l.acquire("db", time.Hour, "k")
				if err != nil {
					t.Fatal(err)
				}
				if failover {
					old := l
					old.crash()
					l = s.leader(old)
					old.restart()
				}
				time.Sleep(waits.NewLeaderGrace)

				for range 10 { // the repeat ends either "unknown" or "unavailable", at random
					l.abandonDuringStall("k", 3*time.Second, 4)
					time.Sleep(2 * l.cfg.WaiterGrace)
				}

				if got := l.attempts("k"); got != 1 {
					t.Fatalf("the fault did not land: %d attempts are in the log", got)
				}
				if got := l.holderToken(); got != held.Token {
					t.Errorf("the lease has token %d, want the delivered one, %d", got, held.Token)
				}
			})
		})
	}
}

// The grace has passed by the time that the grant is committed.
func TestP12_AGrantThatCommitsLongAfterItsClientLeftIsCancelled(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		time.Sleep(waits.NewLeaderGrace)

		l.abandonDuringStall("k", 4*time.Second, 0)

		if l.holderToken() == 0 {
			t.Fatal("the fault did not land: nothing was granted")
		}
		time.Sleep(2 * l.cfg.WaiterGrace)
		if got := l.holderToken(); got != 0 {
			t.Errorf("token %d holds the lease, though no client got it", got)
		}
	})
}

// A client that has given up can still learn its token, from a read or a watch.
func TestP7_ARenewedLeaseIsNotCancelled(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		time.Sleep(waits.NewLeaderGrace)
		first := l.mustAcquire("db", time.Hour).Token
		goAway := l.leave("db", "k", time.Hour, time.Hour)
		goAway()
		if _, err := l.Release(t.Context(), time.Now(), &fsmpb.Release{Name: "db", Token: first}); err != nil {
			t.Fatal(err)
		}
		token := l.holderToken()

		if o, err := l.renew("db", token); err != nil || o.Code != fsmpb.Code_CODE_OK {
			t.Fatalf("renew: %v %v", o, err)
		}
		time.Sleep(5 * l.cfg.WaiterGrace)

		if got := l.holderToken(); got != token {
			t.Errorf("the lease has token %d, want the renewed one, %d", got, token)
		}
	})
}

func TestP10_AWithdrawalWaitsForAnAcquireInFlight(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		time.AfterFunc(2*time.Second, s.stallCommits(l))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := l.ask(ctx, "db", "k", time.Hour, 0); !errors.Is(err, ErrOutcomeUnknown) {
			t.Fatalf("the fault did not land: %v", err)
		}

		r, err := l.Withdraw(t.Context(), &fsmpb.Cancel{Name: "db", Request: acquireOf("k").Request})
		time.Sleep(1500 * time.Millisecond) // beyond the stall, and within the grace

		if err != nil || !r.Outcome.Cancelled || l.holderToken() != 0 {
			t.Errorf("got %v %v with token %d holding, want a cancelled request and a free lease", r.Outcome, err, l.holderToken())
		}
	})
}

func TestP10_AnAcquireWithoutAKeyIsNotWithdrawn(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		_, err := s.leader().Withdraw(t.Context(), &fsmpb.Cancel{Name: "db"})

		if !errors.Is(err, ErrOutcomeUnknown) {
			t.Errorf("got %v, want an unknown outcome", err)
		}
	})
}
