package client

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/scripts/testkit/bubble"
)

func TestTheLimitOfBlockedHooksSparesAcquiredLostAndReleased(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var lines, calls told
		_, nodes := newCluster(t)
		unblock := make(chan struct{})
		defer close(unblock)
		c, net := connect(t, nodes, logTo(&lines), WithHooks(Hooks{
			Waiting:  func(string) { calls.add("waiting") },
			Acquired: func(*Lease) { calls.add("acquired") },
			Renewed:  func(*Lease) { calls.add("renewed") },
			Released: func(*Lease) { calls.add("released"); <-unblock },
			Lost:     func(*Lease, error) { calls.add("lost"); <-unblock },
		}))
		c.keeper.hookRunner.maxBlocked = 2
		for range 4 {
			mustAcquire(t, c, "a").Release(t.Context())
			synctest.Wait()
		}
		for _, name := range []string{"a", "b", "c"} {
			mustAcquire(t, c, name)
		}
		c.Acquire(t.Context(), "a", Wait(ttl))
		net.set(blackHole)
		sleep(ttl)
		for hook, want := range map[string]int{"acquired": 7, "released": 4, "lost": 3, "renewed": 0, "waiting": 0} {
			if got := strings.Count(calls.all(), hook); got != want {
				t.Errorf("%s was called %d times, want %d", hook, got, want)
			}
		}
		if got := lines.all(); strings.Count(got, "are skipped") != 1 || strings.Count(got, "lease lost") != 3 {
			t.Errorf("logged %s", got)
		}
	})
}

func TestABlockedLogDelaysAllReleasesByOneSecond(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		open := make(chan struct{})
		defer close(open)
		c, net := connect(t, nodes, WithLogger(slog.New(blocked{slog.DiscardHandler, open})))
		leases := []*Lease{mustAcquire(t, c, "a"), mustAcquire(t, c, "b"), mustAcquire(t, c, "c")}
		net.set(blackHole)
		for _, l := range leases {
			<-l.Lost()
		}
		net.set(nil)
		began := time.Now()
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		leases[0].Release(cancelled)
		if took := time.Since(began); took != 0 {
			t.Errorf("with a cancelled context, a release took %s", took)
		}
		for _, l := range leases {
			l.Release(l.Context())
		}
		if took := time.Since(began); took != time.Second {
			t.Errorf("the releases took %s", took)
		}
	})
}

func TestABlockedLogStopsNoWaiter(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		open := make(chan struct{})
		defer close(open)
		c, net := connect(t, nodes, WithLogger(slog.New(blocked{slog.DiscardHandler, open})))
		net.set(says(noLeader))
		time.AfterFunc(10*time.Second, func() { net.set(nil) })
		if l := mustAcquire(t, c, "a", Wait(Forever)); l.Waited() > 15*time.Second {
			t.Errorf("it waited for %s", l.Waited())
		}
	})
}
