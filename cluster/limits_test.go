package cluster

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// fakeMemory is a measurement that changes only when a test says so, as between two garbage collections.
type fakeMemory struct{ used, limit atomic.Uint64 }

// inSimWithMemory gives each node a fakeMemory, under its name.
func inSimWithMemory(t *testing.T, limit uint64, run func(*testing.T, *sim, map[string]*fakeMemory)) {
	memory := map[string]*fakeMemory{}
	inSimOn(t, func(s *sim) {
		s.change = func(c *Config) {
			m := &fakeMemory{}
			m.limit.Store(limit)
			memory[c.Name], c.MemoryUse = m, func() (uint64, uint64) { return m.used.Load(), m.limit.Load() }
		}
	}, func(t *testing.T, s *sim) { run(t, s, memory) })
}

func (n *simNode) showsFull(limit string) bool {
	for _, u := range n.PeerStatus().Condition.Limits {
		if u.Name == limit {
			return u.Full
		}
	}
	return false
}

func (n *simNode) mustChange(token uint64, op *fsmpb.WriteOp) {
	n.s.t.Helper()
	r, err := n.Write(n.s.t.Context(), time.Now(), &fsmpb.Write{Tokens: []*fsmpb.LeaseToken{{Token: token}}, Ops: []*fsmpb.WriteOp{op}})
	if err != nil || r.Outcome.Code != fsmpb.Code_CODE_OK {
		n.s.t.Fatalf("%s %s: %v %v", op.Kind, op.Key, r.Outcome, err)
	}
}

func putBytes(key string, size int) *fsmpb.WriteOp {
	return &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: key, Value: make([]byte, size)}
}

func wantFlag(t *testing.T, err error, flag string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), flag) {
		t.Fatalf("got %v, want a refusal that names %s", err, flag)
	}
}

func TestP15_ValuesAreRefusedBeforeLeases(t *testing.T) {
	for _, limit := range []string{"memory-limit", "max-data-bytes"} {
		inSimWithMemory(t, 100_000, func(t *testing.T, s *sim, _ map[string]*fakeMemory) {
			l := s.leader()
			if limit == "max-data-bytes" {
				l.setLimits(func(c *Config) { c.MaxDataBytes = 55_000 })
			}
			token := l.mustAcquire("db", time.Hour).Token
			var err error
			for i := 0; i < 9 && err == nil; i++ {
				_, err = l.put(fmt.Sprint(i), token, strings.Repeat("v", 10_000))
			}
			wantFlag(t, err, "--"+limit)
			if !l.showsFull(limit) {
				t.Errorf("%s does not show as full", limit)
			}
			l.mustAcquire("unrelated", time.Hour)
			l.mustChange(token, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_DELETE, Key: "0"})
			if l.showsFull(limit) {
				t.Errorf("%s shows as full after a delete", limit)
			}
			l.mustChange(token, putBytes("again", 10_000))
		})
	}
}

// This happens after a restart with a lower limit, or when leases have taken the rest.
func TestP15_AClusterOutOfMemoryCanBeEmptied(t *testing.T) {
	inSimWithMemory(t, 1<<20, func(t *testing.T, s *sim, memory map[string]*fakeMemory) {
		l := s.leader()
		l.mustChange(l.mustAcquire("db", time.Second).Token, putBytes("k", 300_000))
		l.mustRestore(l.backedUp(), RestoreOptions{})
		time.Sleep(5 * time.Second)
		memory[l.cfg.Name].used.Store(1<<20 + 1)
		_, err := l.acquire("unrelated", time.Hour, "u")
		wantFlag(t, err, "--memory-limit")
		if !strings.Contains(err.Error(), "ten minutes later") || fsm.KeepEndedMS != 600_000 {
			t.Errorf("the error does not say how long a released lease takes memory: %v", err)
		}
		o, err := l.acquire("db", time.Hour, "d")
		if err != nil {
			t.Fatal(err)
		}
		l.mustChange(o.Token, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_DELETE, Key: "k"})
		l.mustChange(l.mustAcquire("unrelated", time.Hour).Token, putBytes("new", 10))
	})
}

// The sizes of the reserves in package quota.
const (
	cleanupLeases       = 64
	cleanupReuse        = 6 * time.Second
	maintenanceRequests = 10_000
)

func TestP15_TheCleanupReserveIsBounded(t *testing.T) {
	inSimWithMemory(t, 1<<20, func(t *testing.T, s *sim, memory map[string]*fakeMemory) {
		l := s.leader()
		l.mustChange(l.mustAcquire("db", time.Hour).Token, &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: "k", Open: true})
		memory[l.cfg.Name].used.Store(2 << 20)
		first := l.mustAcquire("first", time.Hour)
		for i := range cleanupLeases - 1 {
			l.mustAcquire(fmt.Sprint(i), time.Hour)
		}
		time.Sleep(cleanupReuse)
		_, err := l.acquire("more", time.Hour, "m")
		wantFlag(t, err, "--memory-limit")
		l.release("first", first.Token)
		l.release("more", l.mustAcquire("more", time.Hour).Token)
		_, err = l.acquire("too-soon", time.Hour, "s")
		wantFlag(t, err, "--memory-limit")
	})
}

func TestFullMemoryIsMeasuredAgain(t *testing.T) {
	var used atomic.Uint64
	inSimOn(t, func(s *sim) {
		s.change = func(c *Config) {
			c.MemoryUse, c.MeasureMemory = func() (uint64, uint64) { return used.Load(), 1000 }, func() { used.Store(1) }
		}
	}, func(t *testing.T, s *sim) {
		used.Store(2000)
		time.Sleep(2 * time.Second)
		s.leader().mustAcquire("db", time.Hour)
	})
}

func TestP15_EveryLimitIsNamedShownAndHasAWayOut(t *testing.T) {
	for limit, set := range map[string]func(*Config){
		"max-leases": func(c *Config) { c.MaxLeases = 4 }, "max-leases per principal": func(c *Config) { c.MaxLeases = 4 },
		"max-requests": func(c *Config) { c.MaxRequests = 4 }, "max-requests per principal": func(c *Config) { c.MaxRequests = 4 },
		"max-queue": func(c *Config) { c.MaxQueue = 1 }, "max-waiters": func(c *Config) { c.MaxWaiters = 1 },
	} {
		slow := func(c *Config) { // so that ten minutes are few heartbeats
			set(c)
			c.Heartbeat, c.Election, c.LeaderLease, c.Commit = 2*time.Second, 2*time.Second, 2*time.Second, time.Second
		}
		inSimOn(t, func(s *sim) { s.change = slow }, func(t *testing.T, s *sim) {
			l := s.leader()
			flag, principal, _ := strings.Cut(limit, " per ")
			try := func(name string) error {
				_, err := l.Acquire(t.Context(), time.Now(), &fsmpb.Acquire{Name: name, Holder: "h", Principal: principal, TtlMs: 1000, Request: &fsmpb.Request{Key: name, Path: "/p"}}, AcquireOptions{})
				return err
			}
			wayOut := func() { time.Sleep(10*time.Minute + 10*time.Second) }
			if limit == "max-queue" || limit == "max-waiters" {
				l.mustAcquire("db", time.Hour)
				goAway := l.leave("db", "first", time.Minute, time.Hour)
				try = func(key string) error {
					_, err := l.ask(t.Context(), "db", key, time.Minute, time.Second)
					return err
				}
				wayOut = func() { goAway(); time.Sleep(5 * time.Second) }
			}
			var err error
			for i := 0; i < 5 && err == nil; i++ {
				err = try(fmt.Sprint(i))
			}
			wantFlag(t, err, "--"+flag)
			if ratio := gauge(t, l.Node, "fencepost_limit_used_ratio", limit); ratio != 1 || !l.showsFull(limit) {
				t.Errorf("%s: ratio %v, full %v", limit, ratio, l.showsFull(limit))
			}
			if testing.Short() && (flag == "max-leases" || principal != "") {
				return // the way out takes ten minutes, so only the limit of requests tries it
			}
			wayOut()
			if full, err := l.showsFull(limit), try("again"); full || err != nil {
				t.Errorf("%s afterwards: full %v, %v", limit, full, err)
			}
		})
	}
}

func TestP15_ARestoreThatDoesNotFitIsRefused(t *testing.T) {
	inSimWithMemory(t, 1<<30, func(t *testing.T, s *sim, memory map[string]*fakeMemory) {
		l := s.leader()
		f, empty := s.followers(l)[0], l.backedUp()
		l.mustChange(l.mustAcquire("db", time.Hour).Token, putBytes("k", 500_000))
		saved := l.backedUp()
		time.Sleep(time.Second) // the followers apply it
		refused := func(on *simNode, flag string) string {
			t.Helper()
			before := l.Status().Index
			_, err := l.restore(t.Context(), saved, RestoreOptions{})
			wantFlag(t, err, flag)
			var quota *QuotaError
			if !errors.As(err, &quota) || !strings.Contains(err.Error(), "Node "+on.cfg.Name) || l.Status().Index > before+1 { // a Tick, perhaps
				t.Fatalf("got %v, and index %d after %d", err, l.Status().Index, before)
			}
			return err.Error()
		}
		for _, n := range []*simNode{l, f} {
			memory[n.cfg.Name].limit.Store(900_000) // for one copy, not for two
			advice := regexp.MustCompile(`--memory-limit (\d+)MiB`).FindStringSubmatch(refused(n, "--memory-limit"))
			flag, _ := strconv.ParseUint(advice[1], 10, 64)
			memory[n.cfg.Name].limit.Store(flag << 20 / 4 * 3)
		}
		f.quotas.NoteDiskFree(new(uint64(100 << 20)))
		refused(f, "137 MiB free on the disk of its --data-dir")
		f.quotas.NoteDiskFree(nil)
		f.setLimits(func(c *Config) { c.MaxDataBytes = 1000 })
		refused(f, "--max-data-bytes 500067")
		f.crash() // a member that is down prevents nothing
		l.mustRestore(saved, RestoreOptions{})
		memory[l.cfg.Name].used.Store(1 << 30)
		l.mustRestore(empty, RestoreOptions{})
	})
}

// setLimits changes limits of a running node, which reads them while it views its state.
func (n *Node) setLimits(change func(*Config)) {
	n.machine.ViewExclusive(func(*fsm.State) { change(&n.cfg) })
}
