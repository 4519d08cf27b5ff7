package cluster

import (
	"context"
	"testing"
	"time"

	"fencepost/cluster/internal/waits"
	"fencepost/fsm/fsmpb"
)

// forwardedWait has a client wait for "db" through another node, and releases the lease. It
// returns what the other node gets for the client.
func (n *simNode) forwardedWait(key string, token uint64) Reply[*fsmpb.Outcome] {
	n.s.t.Helper()
	got := make(chan Reply[*fsmpb.Outcome], 1)
	go func() {
		r, err := n.askWith(n.s.t.Context(), "db", key, time.Hour, time.Hour, AcquireOptions{Forwarded: true})
		if err != nil {
			n.s.t.Errorf("%s: %v", key, err)
		}
		got <- r
	}()
	n.untilQueued("db", 1)
	if _, err := n.Release(n.s.t.Context(), time.Now(), &fsmpb.Release{Name: "db", Token: token}); err != nil {
		n.s.t.Fatal(err)
	}
	r := <-got
	if r.Outcome.Code != fsmpb.Code_CODE_OK || r.Claim == 0 {
		n.s.t.Fatalf("got %v, claim %d", r.Outcome, r.Claim)
	}
	return r
}

// acquireOf is what ask sends for "db", as far as a claim needs it.
func acquireOf(key string) *fsmpb.Acquire {
	return &fsmpb.Acquire{Request: &fsmpb.Request{Key: key, Path: "acquire db", Digest: []byte("db")}}
}

func (n *simNode) claim(key string, attempt uint64) bool { return n.Claim(acquireOf(key), attempt) }

// A grant that the other node doesn't claim goes on to the next in the queue, and can't be
// claimed any more.
func TestP12_AnUnclaimedGrantMovesOn(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		lost := l.forwardedWait("lost", l.mustAcquire("db", time.Hour).Token)
		ctx, cancel := context.WithTimeout(t.Context(), 2*l.cfg.WaiterGrace+waits.NewLeaderGrace)
		defer cancel()
		next, err := l.ask(ctx, "db", "next", time.Hour, time.Hour)
		if err != nil || next.Outcome.Code != fsmpb.Code_CODE_OK {
			t.Fatalf("the next in the queue: %v %v", next.Outcome, err)
		}
		if l.claim("lost", lost.Claim) {
			t.Error("a lease was claimed that is another's")
		}
	})
}

// A claim that is taken back has the grant move on like one that was never claimed.
func TestP12_AClaimThatIsTakenBackMovesOn(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		time.Sleep(waits.NewLeaderGrace)
		lost := l.forwardedWait("lost", l.mustAcquire("db", time.Hour).Token)
		if !l.claim("lost", lost.Claim) {
			t.Fatal("it could not be claimed")
		}
		l.Unclaim(acquireOf("lost"), lost.Claim)
		time.Sleep(l.cfg.WaiterGrace + time.Second)
		if lease, _, err := l.lease("db"); err != nil || lease.HasHolders() {
			t.Fatalf("nobody has it, and it is held: %+v %v", lease, err)
		}
	})
}

// A lease that was claimed is its client's, whatever becomes of other attempts.
func TestP7_AClaimedGrantIsKept(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		time.Sleep(waits.NewLeaderGrace)
		r := l.forwardedWait("k", l.mustAcquire("db", time.Hour).Token)
		time.Sleep(l.cfg.WaiterGrace - time.Millisecond)
		if !l.claim("k", r.Claim) {
			t.Fatal("it could not be claimed in time")
		}
		gone, leave := context.WithCancel(t.Context())
		leave()
		_, _ = l.ask(gone, "db", "k", time.Hour, time.Hour) // a repetition whose client leaves
		time.Sleep(time.Minute)
		if lease, _, err := l.lease("db"); err != nil || !lease.HasHolders() || lease.LastToken != r.Outcome.Token {
			t.Fatalf("the lease of a client that was answered: %+v %v", lease, err)
		}
	})
}
