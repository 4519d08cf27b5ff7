package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/memcluster"
)

func wantHeldAndWaiting(t *testing.T, cluster *memcluster.Cluster, wantHeld, wantWaiters int) {
	t.Helper()
	sleep(0)
	if held, waiters := cluster.Held(); held != wantHeld || waiters != wantWaiters {
		t.Errorf("%d leases are held and %d waited for, want %d and %d", held, waiters, wantHeld, wantWaiters)
	}
}

// Answers are slow, so that each program has its first lease before the other asks for it.
func TestProgramsThatAskInOppositeOrderDoNotDeadlock(t *testing.T) {
	wait := Wait(time.Minute)
	nested := func(ctx context.Context, c *Client, names []string) error {
		return c.Do(ctx, names[0], func(ctx context.Context, _ *Lease) error {
			return c.Do(ctx, names[1], func(context.Context, *Lease) error { return nil }, wait)
		}, wait)
	}
	all := func(ctx context.Context, c *Client, names []string) error {
		return c.DoAll(ctx, names, func(ctx context.Context, s *LeaseSet) error {
			_, err := c.Txn(ctx, wire.TxnRequest{Tokens: s.Tokens(), Guard: wire.GuardHeld, Ops: []wire.TxnOp{
				{Op: wire.OpFence, Lease: "alice", Key: "a"}, {Op: wire.OpFence, Lease: "bob", Key: "b"},
			}})
			return err
		}, wait)
	}
	run := func(program func(context.Context, *Client, []string) error) (err error) {
		bubble.Test(t, func(t *testing.T) {
			cluster, nodes := newCluster(t)
			var errs [2]error
			var programs sync.WaitGroup
			for i, names := range [][]string{{"alice", "bob"}, {"bob", "alice"}} {
				c, net := connect(t, nodes)
				net.set(slow(10 * time.Millisecond))
				programs.Go(func() { errs[i] = program(t.Context(), c, names) })
			}
			programs.Wait()
			err = errors.Join(errs[:]...)
			wantHeldAndWaiting(t, cluster, 0, 0)
		})
		return err
	}
	if err := run(nested); !errors.Is(err, ErrHeld) {
		t.Errorf("nested calls of Do: got %v, want the deadlock's timeout", err)
	}
	if err := run(all); err != nil {
		t.Errorf("DoAll: %v", err)
	}
}

func TestAcquireAllSortsAndDropsDuplicates(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster, nodes := newCluster(t)
		c, _ := connect(t, nodes)
		names := []string{"b", "a", "b", "B"}
		s, err := c.AcquireAll(t.Context(), names, Wait(Forever), TTL(time.Second))
		if err != nil {
			t.Fatal(err)
		}
		sleep(time.Minute)
		got := s.Leases()
		if len(got) != 3 || got[0] != s.Lease("B") || got[1] != s.Lease("a") || got[2] != s.Lease("b") || s.Lease("c") != nil ||
			got[0].Token() > got[1].Token() || got[1].Token() > got[2].Token() || got[2].TTL() != time.Second || s.Err() != nil {
			t.Errorf("got %v, %v", s.Tokens(), s.Err())
		}
		if !slices.Equal(names, []string{"b", "a", "b", "B"}) {
			t.Errorf("the caller's list is now %q", names)
		}
		if err := s.Release(s.Context()); err != nil || context.Cause(s.Context()) != ErrReleased {
			t.Errorf("Release with the set's own context: %v; cause %v", err, context.Cause(s.Context()))
		}
		wantHeldAndWaiting(t, cluster, 0, 0)
	})
}

// "a" is free, "b" becomes free after 6 s, and "c" never.
func TestAcquireAllKeepsNothingIfItFails(t *testing.T) {
	for name, tt := range map[string]struct {
		wait    time.Duration
		disturb func(other *Client, cancel func())
		want    error
		within  time.Duration
	}{
		"no wait":           {0, nil, ErrHeld, 0},
		"one wait for all":  {10 * time.Second, nil, ErrHeld, 10 * time.Second},
		"cancelled":         {Forever, func(_ *Client, cancel func()) { cancel() }, context.Canceled, 8 * time.Second},
		"the first is lost": {Forever, func(other *Client, _ func()) { releaseBehindItsBack(other, "a") }, ErrLost, 12 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				cluster, nodes := newCluster(t)
				c, _ := connect(t, nodes)
				other, _ := connect(t, nodes)
				b := mustAcquire(t, other, "b")
				mustAcquire(t, other, "c")
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				time.AfterFunc(6*time.Second, func() { b.Release(t.Context()) })
				if tt.disturb != nil {
					time.AfterFunc(8*time.Second, func() { tt.disturb(other, cancel) })
				}
				began := time.Now()
				s, err := c.AcquireAll(ctx, []string{"c", "b", "a"}, Wait(tt.wait))
				if s != nil || !errors.Is(err, tt.want) || time.Since(began) > tt.within {
					t.Errorf("got %v after %s, want %v within %s", err, time.Since(began), tt.want, tt.within)
				}
				b.Release(t.Context())
				wantHeldAndWaiting(t, cluster, 1, 0)
			})
		})
	}
}

func releaseBehindItsBack(c *Client, name string) {
	if l, err := c.GetLease(context.Background(), name); err == nil {
		c.Release(context.Background(), name, l.Token)
	}
}

func TestAcquireAllRefusesBadInput(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster, nodes := newCluster(t)
		c, _ := connect(t, nodes)
		_, empty := c.AcquireAll(t.Context(), nil)
		_, name := c.AcquireAll(t.Context(), []string{"a", "b//c"})
		_, option := c.AcquireAll(t.Context(), []string{"a"}, Wait(-1))
		_, key := c.AcquireAll(WithIdempotencyKey(t.Context(), "k"), []string{"a", "b"})
		for _, err := range []error{empty, name, option, key} {
			if e := (*Error)(nil); !errors.As(err, &e) || e.Code != wire.CodeInvalidRequest {
				t.Errorf("got %v, want invalid_request", err)
			}
		}
		wantHeldAndWaiting(t, cluster, 0, 0)
	})
}

func TestDoAllKeepsTheOtherLeasesUntilTheWorkHasStopped(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster, nodes := newCluster(t)
		c, _ := connect(t, nodes)
		err := c.DoAll(t.Context(), []string{"a", "b", "c"}, func(ctx context.Context, s *LeaseSet) error {
			releaseBehindItsBack(c, "b")
			<-ctx.Done()
			if lost := (*LostError)(nil); !errors.As(context.Cause(ctx), &lost) || lost.Name != "b" || s.Err() != lost {
				t.Errorf("the cause is %v, and Err %v", context.Cause(ctx), s.Err())
			}
			sleep(time.Minute)
			wantHeldAndWaiting(t, cluster, 2, 0)
			return nil
		})
		if !errors.Is(err, ErrLost) {
			t.Errorf("got %v, want ErrLost", err)
		}
		wantHeldAndWaiting(t, cluster, 0, 0)
	})
}

func TestDoAllReleasesAfterAPanic(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster, nodes := newCluster(t)
		c, _ := connect(t, nodes)
		defer func() {
			if p := recover(); p != "bug" {
				t.Errorf("recovered %v", p)
			}
			wantHeldAndWaiting(t, cluster, 0, 0)
		}()
		c.DoAll(t.Context(), []string{"a", "b"}, func(context.Context, *LeaseSet) error { panic("bug") })
	})
}

func TestAFailedReleaseOfASetStopsAllRenewals(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster, nodes := newCluster(t)
		c, net := connect(t, nodes)
		var names []string
		for i := range releasesAtOnce + 2 {
			names = append(names, fmt.Sprint(i))
		}
		s, err := c.AcquireAll(t.Context(), names)
		if err != nil {
			t.Fatal(err)
		}
		net.set(only("/release", blackHole))
		if err := s.Release(within(t, time.Second)); !errors.Is(err, ErrUnknown) {
			t.Errorf("got %v, want ErrUnknown", err)
		}
		sleep(10 * time.Second)
		wantHeldAndWaiting(t, cluster, 0, 0)
	})
}
