package cluster

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// A delete that was applied without a record would be applied again when it is repeated
// later, on top of what was written since.
func TestP11_DeleteIsRememberedInAFullTable(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		g := l.mustAcquire("db", time.Hour)
		remove := func(key string, ifVersion *uint64) (Reply[*fsmpb.Outcome], error) {
			return l.Write(t.Context(), time.Now(), &fsmpb.Write{
				Tokens: []*fsmpb.LeaseToken{{Token: g.Token}}, Request: &fsmpb.Request{Key: key, Path: "p"},
				Ops: []*fsmpb.WriteOp{{Kind: fsmpb.WriteOp_KIND_DELETE, Key: "k", IfVersion: ifVersion}},
			})
		}
		put := func(value string) *uint64 {
			o, err := l.put("k", g.Token, value)
			if err != nil {
				t.Fatal(err)
			}
			return &o.Version
		}
		for _, key := range []string{"plain", "conditional"} {
			ifVersion := put("old")
			if key == "plain" {
				ifVersion = nil
			}
			l.setLimits(func(c *Config) { c.MaxRequests = 0 }) // the table is full, but for the reserve
			if r, err := remove(key, ifVersion); err != nil || r.Outcome.Code != fsmpb.Code_CODE_OK {
				t.Fatalf("a %s delete was refused for want of room: %v %v", key, r.Outcome, err)
			}
			l.setLimits(func(c *Config) { c.MaxRequests = 1000 })
			put("new")
			if r, err := remove(key, ifVersion); err != nil || r.Outcome.Code != fsmpb.Code_CODE_OK {
				t.Errorf("a %s delete, repeated: got %v %v, want the outcome of the first time", key, r.Outcome, err)
			}
			l.machine.View(func(st *fsm.State) {
				if k, _ := st.Key("k"); string(k.Value) != "new" {
					t.Errorf("a %s delete, repeated, took away the newer value", key)
				}
			})
		}
		l.setLimits(func(c *Config) { c.MaxRequests, c.ReservedRequests = 0, 0 })
		var full *QuotaError
		if r, err := remove("another", nil); !errors.As(err, &full) {
			t.Fatalf("a delete that cannot be remembered: got %v %v, want a refusal", r.Outcome, err)
		}
		r, err := l.Release(t.Context(), time.Now(), &fsmpb.Release{Name: "db", Token: g.Token, Request: &fsmpb.Request{Key: "r", Path: "p"}})
		if err != nil || !r.Outcome.Released {
			t.Errorf("a release was refused for want of room: %v %v", r.Outcome, err)
		}
	})
}

// Whatever is refused for want of room is refused before the log, and what
// makes room never is.
func TestQuota(t *testing.T) {
	n := realCluster(t)
	acquire := func(name, key string) (Reply[*fsmpb.Outcome], error) {
		return n.Acquire(t.Context(), time.Now(), &fsmpb.Acquire{
			Name: name, Holder: "h", TtlMs: 60000, Request: &fsmpb.Request{Key: key, Path: name},
		}, AcquireOptions{})

	}
	g, err := acquire("a", "k1")
	if err != nil {
		t.Fatal(err)
	}
	n.setLimits(func(c *Config) { c.MaxLeases = 1 })
	before := n.Status().Index
	if _, err := acquire("b", "k2"); err == nil {
		t.Fatal("a lease above the limit was granted")
	} else if _, ok := err.(*QuotaError); !ok {
		t.Fatal(err)
	}
	if n.Status().Index != before {
		t.Fatal("a refusal for quota cost an entry")
	}
	if again, err := acquire("a", "k1"); err != nil || again.Outcome.Token != g.Outcome.Token {
		t.Fatalf("a repetition was refused: %v %v", again.Outcome, err)
	}
	n.setLimits(func(c *Config) { c.MaxRequests = 1 })
	r, err := n.Release(t.Context(), time.Now(), &fsmpb.Release{Name: "a", Token: g.Outcome.Token, Request: &fsmpb.Request{Key: "k3", Path: "a"}})
	if err != nil || !r.Outcome.Released {
		t.Fatalf("a release was refused for want of room: %v %v", r.Outcome, err)
	}
	n.setLimits(func(c *Config) { c.MaxLeases, c.MaxRequests = 10, 1000 })
	if g, err = acquire("a", "k4"); err != nil {
		t.Fatal(err)
	}
	write := func(op *fsmpb.WriteOp) error {
		r, err := n.Write(t.Context(), time.Now(), &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: g.Outcome.Token}}, Ops: []*fsmpb.WriteOp{op}})
		if err == nil && r.Outcome.Code != fsmpb.Code_CODE_OK {
			err = fmt.Errorf("refused: %v", r.Outcome)
		}
		return err
	}
	put := &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: "k", Value: make([]byte, 1000)}
	if err := write(put); err != nil {
		t.Fatal(err)
	}
	n.machine.ViewExclusive(func(s *fsm.State) { n.cfg.MaxDataBytes = s.Counts().DataBytes + uint64(len(put.Key)+len(put.Value)) }) // no room for the name of the lease
	if _, ok := write(put).(*QuotaError); !ok {
		t.Fatal("a put above the quota went through")
	}
	if err := write(&fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_DELETE, Key: "k"}); err != nil {
		t.Fatalf("a delete was refused for want of room: %v", err)
	}
}

// When memory runs short, nothing is taken in that needs more. What is held can be kept, and what
// makes room is done.
func TestP15_ShortOfMemory(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		g := l.mustAcquire("db", time.Hour)
		write := func(key string, kind fsmpb.WriteOp_Kind) error {
			_, err := l.Write(t.Context(), time.Now(), &fsmpb.Write{
				Tokens: []*fsmpb.LeaseToken{{Token: g.Token}}, Request: &fsmpb.Request{Key: key, Path: "p"},
				Ops: []*fsmpb.WriteOp{{Kind: kind, Key: "k", Value: []byte("v")}},
			})
			return err
		}
		if err := write("first", fsmpb.WriteOp_KIND_PUT); err != nil {
			t.Fatal(err)
		}
		l.setLimits(func(c *Config) { c.MemoryUse = func() (uint64, uint64) { return 1<<30 + 1, 1 << 30 } })
		before := l.Status().Index
		var full *QuotaError
		if err := write("second", fsmpb.WriteOp_KIND_PUT); !errors.As(err, &full) || full.Limit != 1<<30 {
			t.Errorf("a write was taken: %v", err)
		}
		if _, err := l.acquire("other", time.Minute, "a"); !errors.As(err, &full) {
			t.Errorf("an acquire was taken: %v", err)
		}
		if l.Status().Index != before {
			t.Error("what was refused is in the log")
		}
		if err := write("first", fsmpb.WriteOp_KIND_PUT); err != nil {
			t.Errorf("a repetition: %v", err)
		}
		if o, err := l.renew("db", g.Token); err != nil || o.Code != fsmpb.Code_CODE_OK {
			t.Errorf("a renewal: %v %v", o, err)
		}
		if err := write("third", fsmpb.WriteOp_KIND_DELETE); err != nil {
			t.Errorf("a delete: %v", err)
		}
	})
}

// One principal can't use up what the others need.
func TestP15_APrincipalGetsHalf(t *testing.T) {
	inSim(t, func(t *testing.T, s *sim) {
		l := s.leader()
		acquire := func(principal, name string) error {
			_, err := l.Acquire(t.Context(), time.Now(), &fsmpb.Acquire{Name: name, Holder: "h", Principal: principal, TtlMs: 1000, Request: &fsmpb.Request{Key: name, Path: "/p"}}, AcquireOptions{})
			return err
		}
		const half = 5
		l.setLimits(func(c *Config) { c.MaxLeases = 2 * half })
		for i := range half + 1 {
			if err := acquire("greedy", fmt.Sprint("g", i)); err != nil {
				t.Fatalf("lease %d: %v", i, err)
			}
		}
		var full *QuotaError
		if err := acquire("greedy", "more"); !errors.As(err, &full) || full.What != "leases of one principal" {
			t.Errorf("above half of all leases: %v", err)
		}
		if err := acquire("other", "o"); err != nil {
			t.Errorf("another principal: %v", err)
		}
		l.setLimits(func(c *Config) { c.MaxLeases, c.MaxRequests = 1000, 2*half })
		if err := acquire("greedy", "more"); !errors.As(err, &full) || full.What != "requests of one principal" {
			t.Errorf("above half of all requests: %v", err)
		}
		if err := acquire("other", "o2"); err != nil {
			t.Errorf("another principal: %v", err)
		}
		if testing.Short() {
			return
		}
		time.Sleep(12 * time.Minute) // all of it has gone
		l.machine.View(func(st *fsm.State) {
			if use := st.UseOf("greedy"); use != (fsm.Use{}) {
				t.Errorf("still counted: %+v", use)
			}
		})
	})
}
