package sim

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/testtools"
)

func TestAnAcquisitionOrWriteTakesAboutOneRoundTrip(t *testing.T) {
	const roundTrip, each = 100 * time.Millisecond, 15
	for callers, limit := range map[int]time.Duration{1: roundTrip * 110 / 100, 16: roundTrip * 115 / 100} {
		inCalmWorld(t, Options{Seed: 1, RoundTrip: roundTrip}, func(t *testing.T, w *world, leader *host) {
			c := w.connectTo(t, leader)
			defer c.Close()
			tokens := make([]uint64, callers*each)
			measure := func(work string, do func(i int) error) {
				took := make([]time.Duration, len(tokens))
				var wg sync.WaitGroup
				for caller := range callers {
					r := w.newRand()
					wg.Go(func() {
						for i := caller; i < len(took); i += callers {
							time.Sleep(between(r, 0, 4*roundTrip))
							began := time.Now()
							w.must(do(i))
							took[i] = time.Since(began)
						}
					})
				}
				wg.Wait()
				slices.Sort(took)
				t.Logf("%s by %d callers: %s to %s, median %s", work, callers, took[0], took[len(took)-1], took[len(took)/2])
				if took[0] < roundTrip || took[len(took)/2] > limit {
					t.Errorf("want at least %s, and a median of at most %s", roundTrip, limit)
				}
			}
			measure("acquire", func(i int) error {
				grant, err := c.Grant(t.Context(), fmt.Sprint("lease", i), client.TTL(time.Hour))
				if err == nil {
					tokens[i] = grant.Token
				}
				return err
			})
			measure("write", func(i int) error {
				_, err := c.Put(t.Context(), fmt.Sprint("key", i), nil, client.Write{Token: tokens[i]})
				return err
			})
		})
	}
}

// proposeSteadily gives whoever leads an entry at a fixed rate, without waiting for commits.
// The returned function ends that, and tells how long the slowest entry took.
func (w *world) proposeSteadily(t *testing.T, every time.Duration) (end func() time.Duration) {
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	var mu sync.Mutex // guards slowest
	var slowest time.Duration
	propose := func() {
		p := w.leading()
		if p == nil {
			return
		}
		began := time.Now()
		_, _ = p.node.Acquire(ctx, began, &fsmpb.Acquire{Name: "job", Holder: "h", TtlMs: 3_600_000}, cluster.AcquireOptions{})
		mu.Lock()
		defer mu.Unlock()
		slowest = max(slowest, time.Since(began))
	}
	wg.Go(func() {
		for ctx.Err() == nil {
			wg.Go(propose)
			time.Sleep(every)
		}
	})
	return func() time.Duration {
		cancel()
		wg.Wait()
		return slowest
	}
}

func TestP7_DisksThatSlowDownUnderAFullPipelineCostTwoFlushes(t *testing.T) {
	const roundTrip, flush = 60 * time.Millisecond, 800 * time.Millisecond
	inCalmWorld(t, Options{Seed: 1, RoundTrip: roundTrip}, func(t *testing.T, w *world, leader *host) {
		end := w.proposeSteadily(t, 10*time.Millisecond)
		time.Sleep(time.Second)
		heal := slowDown(w.others(leader), flush)
		time.Sleep(4 * flush)
		overlapped := w.net.overlapped.Load()
		time.Sleep(4 * flush)
		if slowest := end(); slowest < flush || slowest > 2*flush+4*roundTrip {
			t.Errorf("the slowest entry took %s", slowest)
		}
		if w.net.overlapsRefused.Load() == 0 {
			t.Error("no append was waiting when the disks slowed down")
		}
		if w.net.overlapped.Load() != overlapped {
			t.Error("appends overlap although the disks are slow")
		}

		heal()
		defer w.proposeSteadily(t, 10*time.Millisecond)()
		w.expect(reportBound, "appends overlap again", func() bool { return w.net.overlapped.Load() > overlapped })
	})
}

func TestP7_NoQueueBuildsUpBehindSlowerFlushes(t *testing.T) {
	const roundTrip = 100 * time.Millisecond
	for flush, every := range map[time.Duration]time.Duration{
		35 * time.Millisecond:   6 * time.Millisecond,  // each append alone waits too briefly to be refused
		2700 * time.Millisecond: 30 * time.Millisecond, // the append times out
	} {
		inCalmWorld(t, Options{Seed: 1, RoundTrip: roundTrip}, func(t *testing.T, w *world, leader *host) {
			term, _ := leader.leads()
			end := w.proposeSteadily(t, every)
			time.Sleep(time.Second)
			slowDown(w.others(leader), flush)
			time.Sleep(4*flush + time.Second)
			if slowest := end(); slowest > 2*flush+4*roundTrip || w.net.overlapsRefused.Load() == 0 {
				t.Errorf("flushes of %s: the slowest entry took %s, and %d appends were refused", flush, slowest, w.net.overlapsRefused.Load())
			}
			if now, leads := leader.leads(); !leads || now != term {
				t.Errorf("flushes of %s have ended term %d", flush, term)
			}
		})
	}
}

func TestP9_CopiesAndMovesWithAppendsInFlight(t *testing.T) {
	for _, f := range append([]fault{{"one moves", 1, moveOne}}, loneFaults...) {
		t.Run(f.name, func(t *testing.T) {
			inCalmWorld(t, Options{Seed: 1, RoundTrip: 30 * time.Millisecond}, func(t *testing.T, w *world, _ *host) {
				defer w.proposeSteadily(t, 20*time.Millisecond)()
				w.expect(reportBound, "appends overlap", func() bool { return w.net.overlapped.Load() > 50 })
				if !f.land(w, w.newRand()) {
					testtools.SkipRaftAddressRace(t)
					t.Error("the fault has not landed")
				}
				w.calm()
			})
		})
	}
}
