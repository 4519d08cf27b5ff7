package partition

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
)

// Each owner continues from the checkpoint that the last one wrote after Finishing, which takes longer than the TTL.
func TestAnOrderlyMoveLetsTheOwnerCheckpoint(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const count = 7
		var calls [count]atomic.Int64
		c, _ := w.connect()
		work := func(ctx context.Context, p *Partition) error {
			key, before := p.Name()+"/checkpoint", calls[p.Index()].Add(1)-1
			if k, err := c.Get(ctx, key); before > 0 && (err != nil || string(k.Value) != fmt.Sprint(before)) {
				t.Errorf("partition %d: got %+v, %v; want checkpoint %d", p.Index(), k, err, before)
			}
			<-p.Finishing()
			time.Sleep(3 * time.Second)
			if _, err := c.Put(ctx, key, fmt.Append(nil, before+1), p.Guard(client.Held)); err != nil {
				t.Errorf("the checkpoint of partition %d: %v", p.Index(), err)
			}
			return nil
		}
		var workers []*testWorker
		for range 3 {
			workers = append(workers, w.start(count, work, TTL(2*time.Second)))
			w.wantEven(4*time.Second, count, workers...)
		}
		for len(workers) > 0 {
			if err := workers[0].stop(); err != nil || workers[0].log.String() != "" {
				t.Errorf("Run returned %v, and logged %q", err, &workers[0].log)
			}
			if workers = workers[1:]; len(workers) > 0 {
				w.wantEven(time.Second, count, workers...)
			}
		}
		w.wantNothingHeld()
		if _, overlaps := w.owners.counts(); overlaps > 0 {
			t.Errorf("%d calls overlapped", overlaps)
		}
		// No time passes in requests here. So a gap means that no successor was waiting.
		if gaps := w.owners.takeGaps(); len(gaps) < count || gaps[len(gaps)-1] > 0 {
			t.Errorf("moves interrupted the work for %v", gaps)
		}
	})
}

func TestACutOffWorkerLosesItsShareAndRejoins(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var lost atomic.Pointer[Partition]
		a := w.start(6, idle)
		b := w.start(6, func(ctx context.Context, p *Partition) error {
			if idle(ctx, p); errors.Is(context.Cause(ctx), client.ErrLost) {
				lost.Store(p)
			}
			return nil
		})
		w.wantEven(time.Second, 6, a, b)
		b.cut("/")
		w.wantEven(11*time.Second, 6, a)
		p := lost.Load()
		if p == nil {
			t.Fatal("no function was told of its loss")
		}
		select {
		case <-p.Finishing():
			t.Error("a loss was signalled as a request to finish")
		default:
		}
		if _, err := a.client.Put(t.Context(), "late", nil, client.Write{Token: p.Token()}); !errors.Is(err, client.ErrStale) {
			t.Errorf("a late write: got %v, want ErrStale", err)
		}
		b.heal()
		w.wantEven(5*time.Second, 6, a, b)
		if _, overlaps := w.owners.counts(); overlaps > 0 {
			t.Errorf("%d calls overlapped", overlaps)
		}
	})
}

func TestLeasesThatAnOperatorReleasesAreAcquiredAgain(t *testing.T) {
	for _, name := range []string{"g/members", "g/partitions/1"} {
		inWorld(t, func(t *testing.T, w *world) {
			a, b := w.start(4, idle), w.start(4, idle)
			w.wantEven(time.Second, 4, a, b)
			before, err := a.client.GetLease(t.Context(), name)
			if err != nil {
				t.Fatal(err)
			}
			if released, err := a.client.Release(t.Context(), name, before.Token); !released {
				t.Fatal(err)
			}
			sleep(5 * time.Second)
			w.wantEven(0, 4, a, b)
			if after, err := a.client.GetLease(t.Context(), name); err != nil || len(after.Holders) != len(before.Holders) || after.LastToken == before.LastToken {
				t.Errorf("%s is %+v, %v; it was %+v", name, after, err, before)
			}
		})
	}
}

func TestAFunctionThatOverstaysLosesItsLeaseButIsWaitedFor(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		unstuck := make(chan struct{})
		var late error
		var a *testWorker
		a = w.start(1, func(ctx context.Context, p *Partition) error {
			<-p.Finishing()
			asked := time.Now()
			<-ctx.Done()
			if cause := context.Cause(ctx); cause != ErrFinishTimeout || time.Since(asked) != 20*time.Second {
				t.Errorf("the context ended after %s with %v", time.Since(asked), cause)
			}
			<-unstuck
			_, late = a.client.Put(context.Background(), "late", nil, client.Write{Token: p.Token()})
			return nil
		}, FinishTimeout(20*time.Second))
		w.wantEven(time.Second, 1, a)
		a.cancel()
		b := w.start(1, idle)
		sleep(21 * time.Second)
		if started, _ := w.owners.counts(); started != 1 {
			t.Error("the partition was taken before the deadline")
		}
		w.wantEven(time.Second, 1, b)
		if !a.running() || !strings.Contains(a.log.String(), "did not finish in time") {
			t.Errorf("running: %t; log: %s", a.running(), &a.log)
		}
		close(unstuck)
		if err := a.stop(); err != nil || !errors.Is(late, client.ErrStale) {
			t.Errorf("Run returned %v, and the late write %v", err, late)
		}
	})
}

func TestAPartitionThatComesBackWaitsForItsLastCall(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a := w.start(4, func(ctx context.Context, p *Partition) error {
			idle(ctx, p)
			time.Sleep(8 * time.Second) // beyond the release
			return nil
		}, FinishTimeout(2*time.Second))
		w.wantEven(time.Second, 4, a)
		b := w.start(4, idle)
		sleep(time.Second)
		b.stop()
		w.wantEven(9*time.Second, 4, a)
		if started, overlaps := w.owners.counts(); started != 6 || overlaps != 0 {
			t.Errorf("%d calls, %d of them overlapping; want 6 and none", started, overlaps)
		}
	})
}

// More partitions move than a worker has open requests, and every other owner is slow.
func TestSlowPartitionsDoNotHoldUpFreeOnes(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const count = 3 * workerRequests
		hurry := make(chan struct{})
		defer close(hurry)
		a := w.start(count, func(ctx context.Context, p *Partition) error {
			if idle(ctx, p); p.Index()%2 == 0 {
				<-hurry
			}
			return nil
		})
		w.wantEven(time.Second, count, a)
		a.cancel()
		w.start(count, idle)
		sleep(time.Second)
		if started, _ := w.owners.counts(); started != count+count/2 {
			t.Errorf("%d of %d free partitions have moved", started-count, count/2)
		}
	})
}

func TestAFunctionThatEndsUnaskedIsCalledAgain(t *testing.T) {
	for name, tt := range map[string]struct {
		end      func(context.Context, *Partition) error
		newToken bool
		logged   string
	}{
		"nil":     {func(context.Context, *Partition) error { return nil }, false, ""},
		"error":   {func(context.Context, *Partition) error { return errors.New("bad item") }, true, "bad item"},
		"panic":   {func(context.Context, *Partition) error { panic("bad index") }, true, "bad index"},
		"Goexit":  {func(context.Context, *Partition) error { runtime.Goexit(); return nil }, true, "Goexit"},
		"release": {func(ctx context.Context, p *Partition) error { return p.Release(ctx) }, true, ""},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(t *testing.T, w *world) {
				var tokens []uint64
				a := w.start(3, func(ctx context.Context, p *Partition) error {
					if p.Index() != 0 {
						return idle(ctx, p)
					}
					tokens = append(tokens, p.Token())
					return tt.end(ctx, p)
				})
				sleep(time.Minute)
				if err := a.stop(); err != nil {
					t.Error(err)
				}
				w.wantNothingHeld()
				calls, distinct := len(tokens), len(slices.Compact(tokens))
				if tt.newToken && (calls < 5 || calls > 9 || distinct != calls) || !tt.newToken && (calls != 60 || distinct != 1) {
					t.Errorf("%d calls with %d tokens in a minute", calls, distinct)
				}
				if started, _ := w.owners.counts(); started != calls+2 {
					t.Errorf("the other two partitions had %d calls", started-calls)
				}
				if log := a.log.String(); !strings.Contains(log, tt.logged) || tt.logged == "" && log != "" {
					t.Errorf("logged %q, want %q", log, tt.logged)
				}
			})
		})
	}
}

func TestSpareWorkersStandBy(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var workers []*testWorker
		for range 5 {
			workers = append(workers, w.start(2, idle, Holder("all the same")))
			sleep(time.Second)
		}
		if started, _ := w.owners.counts(); started != 3 {
			t.Errorf("%d calls, want 3: only the second worker takes a partition over", started)
		}
		for ; len(workers) > 0; workers = workers[1:] {
			w.wantEven(time.Second, 2, workers...)
			workers[0].stop()
		}
		w.wantNothingHeld()
	})
}

func TestAWorkerWaitsForAPlaceInAFullGroup(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c, _ := w.connect()
		others, err := c.Acquire(t.Context(), "g/members", client.Slots(MaxWorkers), client.Take(MaxWorkers))
		if err != nil {
			t.Fatal(err)
		}
		a := w.start(2, idle)
		sleep(90 * time.Second)
		if started, _ := w.owners.counts(); started != 0 || !strings.Contains(a.log.String(), "lease_held") {
			t.Errorf("%d calls; log: %s", started, &a.log)
		}
		others.Release(t.Context())
		w.wantEven(time.Second, 2, a)
	})
}

func TestWithoutAClusterAWorkerKeepsTryingAndCanBeStopped(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const count = 4 * workerRequests
		a := w.start(count, idle, TTL(time.Hour))
		a.cut("/")
		sleep(5 * time.Minute)
		if !a.running() || !strings.Contains(a.log.String(), "the link is cut") {
			t.Fatalf("running: %t; log: %s", a.running(), &a.log)
		}
		a.heal()
		w.wantEven(5*time.Second, count, a)
		a.cut("/")
		began := time.Now()
		if err := a.stop(); err != nil || time.Since(began) > releaseTimeout+time.Second {
			t.Errorf("Run returned %v after %s", err, time.Since(began))
		}
		a.heal()
		sleep(time.Hour)
		w.wantNothingHeld() // nothing was renewed
	})
}

func TestMembersAreFollowedWithoutAWatch(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a := w.start(4, idle)
		a.cut("/v1/watch")
		w.wantEven(time.Second, 4, a)
		b := w.start(4, idle)
		w.wantEven(rereadEvery+time.Second, 4, a, b)
	})
}

func TestClosingTheClientEndsRun(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		a := w.start(4, idle)
		w.wantEven(time.Second, 4, a)
		a.client.Close()
		if <-a.done; !errors.Is(a.err, client.ErrClosed) {
			t.Errorf("got %v, want ErrClosed", a.err)
		}
		w.wantNothingHeld()
	})
}

func TestBadInputIsRefused(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c, _ := w.connect()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		for i, tt := range []struct {
			err  error
			want string
		}{
			{Run(ctx, nil, "g", 1, idle), "client must not be nil"},
			{Run(ctx, c, "", 1, idle), "must not be empty"},
			{Run(ctx, c, "g/", 1, idle), "invalid_request"},
			{Run(ctx, c, "../g", 1, idle), "invalid_request"},
			{Run(ctx, c, "g\n", 1, idle), "control"},
			{Run(ctx, c, strings.Repeat("g", 502), 1, idle), "512"}, // only the partitions' names are too long
			{Run(ctx, c, "g", 0, idle), "count"},
			{Run(ctx, c, "g", MaxCount+1, idle), "count"},
			{Run(ctx, c, "g", 1, nil), "function"},
			{Run(ctx, c, "g", 1, idle, TTL(0)), "TTL"},
			{Run(ctx, c, "g", 1, idle, TTL(time.Millisecond)), "ttl_ms"},
			{Run(ctx, c, "g", 1, idle, FinishTimeout(-1)), "finish timeout"},
			{Run(ctx, c, "g", 1, idle, Logger(nil)), "logger"},
			{SetCount(ctx, c, "g", -1), "count"},
		} {
			if tt.err == nil || !strings.Contains(tt.err.Error(), tt.want) {
				t.Errorf("case %d: got %v, want %q", i, tt.err, tt.want)
			}
		}
		w.wantNothingHeld()
	})
}
