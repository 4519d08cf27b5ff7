package cluster

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// Known cases of renewals that come late, or not at all.

// command is what this node's log has at an index, committed or not.
func (n *simNode) command(index uint64) *fsmpb.Command {
	n.s.t.Helper()
	var l raft.Log
	if err := n.store.GetLog(index, &l); err != nil {
		n.s.t.Fatalf("entry %d: %v", index, err)
	}
	if l.Type != raft.LogCommand {
		return nil
	}
	c, err := fsm.Decode(l.Data)
	if err != nil {
		n.s.t.Fatalf("entry %d: %v", index, err)
	}
	return c
}

// A holder that slept over its TTL asks for a renewal: it has lost, its renewal
// becomes no acquisition, and neither that nor its write touches the next holder.
func TestP4_P7_ASleeperHasLost(t *testing.T) {
	const ttl = 2 * time.Second
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		a := l.mustAcquire("db", ttl)
		if o, err := l.put("k", a.Token, "a"); err != nil || o.Code != fsmpb.Code_CODE_OK {
			t.Fatal(o, err)
		}
		granted := make(chan uint64, 1)
		go func() {
			o, err := s.insist(t.Context(), "db", "b", time.Minute, time.Minute)
			if err != nil || o.Code != fsmpb.Code_CODE_OK {
				t.Errorf("b: %v %v", o, err)
			}
			granted <- o.GetToken()
		}()
		time.Sleep(ttl + 2*time.Second)
		b := <-granted
		if b <= a.Token {
			t.Fatalf("token %d after %d", b, a.Token)
		}
		_, _, before := l.seen("db")
		if o, err := l.renew("db", a.Token); err != nil || o.Code != fsmpb.Code_CODE_LEASE_LOST {
			t.Errorf("the renewal: %v %v, want lease_lost", o, err)
		}
		if o, err := l.put("k", a.Token, "late"); err != nil || o.Code != fsmpb.Code_CODE_STALE_TOKEN {
			t.Errorf("the write: %v %v, want stale_token", o, err)
		}
		if live, token, left := l.seen("db"); !live || token != b || left > before || l.queued("db") != 0 {
			t.Errorf("token %d with %s left (before: %s), %d wait; want %d and nobody", token, left, before, l.queued("db"), b)
		}
	})
}

// One of ten leases that are renewed together is taken away. It alone is lost,
// and told so each time; the others keep their tokens.
func TestP7_OneLostLeaseIsOneLostLease(t *testing.T) {
	const ttl, count, lost = 3 * time.Second, 10, 3
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		renewals := func() (rs []*fsmpb.Renewal) {
			for i := range count {
				live, token, _ := l.seen(fmt.Sprint("l", i))
				if !live && i != lost {
					t.Fatalf("l%d has ended", i)
				}
				rs = append(rs, &fsmpb.Renewal{Name: fmt.Sprint("l", i), Token: token})
			}
			return rs
		}
		for i := range count {
			l.mustAcquire(fmt.Sprint("l", i), ttl)
		}
		all := renewals()
		if r, err := l.Release(t.Context(), time.Now(), &fsmpb.Release{Name: fmt.Sprint("l", lost), Token: all[lost].Token}); err != nil || !r.Outcome.Released {
			t.Fatal(r, err)
		}
		for began := time.Now(); time.Since(began) < 5*ttl; time.Sleep(ttl / 3) {
			r, err := l.Renew(t.Context(), all, RenewOptions{})
			if err != nil || len(r.Outcome) != count {
				t.Fatal(r, err)
			}
			for i, o := range r.Outcome {
				want := fsmpb.Code_CODE_OK
				if i == lost {
					want = fsmpb.Code_CODE_LEASE_LOST
				}
				if o.Code != want {
					t.Fatalf("l%d after %s: %v, want %s", i, time.Since(began), o, want)
				}
			}
		}
		for i, now := range renewals() {
			if i != lost && now.Token != all[i].Token {
				t.Errorf("l%d has token %d, had %d", i, now.Token, all[i].Token)
			}
		}
	})
}

// A lease that has ended is not brought back by a renewal, though nobody else
// wants it; a new acquisition is a new lease, with a greater token, and lives.
func TestP7_AnEndedLeaseIsNotRenewed(t *testing.T) {
	const ttl = 2 * time.Second
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		first := l.mustAcquire("db", ttl).Token
		l.untilFree("db", ttl+time.Second)
		if o, err := l.renew("db", first); err != nil || o.Code != fsmpb.Code_CODE_LEASE_LOST || o.Reason != fsmpb.Reason_REASON_EXPIRED {
			t.Errorf("the renewal: %v %v, want lease_lost, expired", o, err)
		}
		if live, _, _ := l.seen("db"); live {
			t.Error("the renewal brought the lease back")
		}
		second := l.mustAcquire("db", ttl).Token
		if second <= first {
			t.Errorf("token %d after %d", second, first)
		}
		for began := time.Now(); time.Since(began) < 5*ttl; time.Sleep(ttl / 3) {
			if o, err := l.renew("db", second); err != nil || o.Code != fsmpb.Code_CODE_OK {
				t.Fatalf("after %s: %v %v", time.Since(began), o, err)
			}
			if o, err := l.renew("db", first); err != nil || o.Code != fsmpb.Code_CODE_LEASE_LOST {
				t.Fatalf("the old token after %s: %v %v", time.Since(began), o, err)
			}
		}
	})
}

// renewalTime is how long a renewal takes. It also returns the index of its entry.
func (n *simNode) renewalTime(name string, token uint64, options RenewOptions) (time.Duration, uint64) {
	began := time.Now()
	r, err := n.Renew(n.s.t.Context(), []*fsmpb.Renewal{{Name: name, Token: token}}, options)
	if err != nil || r.Outcome[0].Code != fsmpb.Code_CODE_OK {
		n.s.t.Errorf("renewing %s: %v %v", name, r, err)
	}
	return time.Since(began), r.Index
}

func TestRenewalsThatCanWaitShareEntries(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		token := l.mustAcquire("db", time.Minute).Token
		alone, first := l.renewalTime("db", token, RenewOptions{})
		var holders sync.WaitGroup
		for range 100 {
			time.Sleep(10 * time.Millisecond)
			holders.Go(func() {
				took, index := l.renewalTime("db", token, RenewOptions{CanWait: true})
				if took > alone+60*time.Millisecond || index > first+25 {
					t.Errorf("a renewal took %s, and is in entry %d of this second", took, index-first)
				}
			})
		}
		holders.Wait()
	})
}

func TestP7_OtherRenewalsDoNotWaitBesideThoseThatCan(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		long := l.mustAcquire("long", time.Minute).Token
		short := l.mustAcquire("short", time.Second).Token
		time.Sleep(100 * time.Millisecond)
		alone, _ := l.renewalTime("long", long, RenewOptions{})
		if took, _ := l.renewalTime("short", short, RenewOptions{CanWait: true}); took > alone+20*time.Millisecond {
			t.Errorf("a lease near its end was renewed in %s, want about %s", took, alone)
		}
		var holder sync.WaitGroup
		defer holder.Wait()
		holder.Go(func() { l.renewalTime("long", long, RenewOptions{CanWait: true}) })
		time.Sleep(time.Millisecond)
		if took, _ := l.renewalTime("long", long, RenewOptions{}); took > alone+20*time.Millisecond {
			t.Errorf("a renewal that can't wait took %s, want about %s", took, alone)
		}
	})
}
