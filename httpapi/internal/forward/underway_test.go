package forward

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/scripts/testkit/bubble"
)

// However many requests are under way, one look is shared by all, which ends
// those whose leader is none any more, and is gone when there are none.
func TestForwardedRequestsShareOneLook(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var leader atomic.Value
		leader.Store("a")
		var looks, ended atomic.Int64
		u := newInFlight(func() string { looks.Add(1); return leader.Load().(string) })
		time.Sleep(time.Minute)
		if looks.Load() != 0 {
			t.Fatalf("%d looks before there was a request", looks.Load())
		}
		const each = 5000
		var done []func()
		for range each {
			done = append(done, u.add("a", func() { ended.Add(1) }))
		}
		time.Sleep(100*LeaderCheckInterval + time.Millisecond)
		if looks.Load() != 100 || ended.Load() != 0 {
			t.Fatalf("%d looks in 100 intervals, %d ended", looks.Load(), ended.Load())
		}
		leader.Store("b")
		for range each {
			done = append(done, u.add("b", func() { t.Error("ended though its leader leads") }))
		}
		time.Sleep(LeaderCheckInterval)
		if ended.Load() != each {
			t.Fatalf("%d ended, want the %d to the former leader", ended.Load(), each)
		}
		for _, d := range done {
			d()
		}
		before := looks.Load()
		time.Sleep(time.Minute)
		if looks.Load() != before || len(u.calls) != 0 {
			t.Fatalf("%d looks with nothing under way, %d kept", looks.Load()-before, len(u.calls))
		}
		u.add("b", func() { ended.Add(1) }) // and it begins again
		leader.Store("")
		time.Sleep(LeaderCheckInterval + time.Millisecond)
		if ended.Load() != each+1 {
			t.Fatal("the later request did not end with its leader")
		}
		last := u.add("c", func() { ended.Add(1) })
		u.close()
		u.close()
		last()
		u.add("c", func() { ended.Add(1) })
		if before = looks.Load(); ended.Load() != each+3 {
			t.Fatalf("%d ended after close, want both", ended.Load()-each-1)
		}
		time.Sleep(time.Minute)
		if looks.Load() != before {
			t.Fatal("it looks after it was closed")
		}
	})
}

// Many at once, ending in every order: nothing is kept, nothing ends twice.
func TestForwardedRequestsComeAndGo(t *testing.T) {
	var changes atomic.Int64
	u := newInFlight(func() string { return fmt.Sprint(changes.Add(1) % 2) })
	var wg sync.WaitGroup
	for client := range 32 {
		wg.Go(func() {
			for range 500 {
				ctx, cancel := context.WithCancel(context.Background())
				done := u.add(fmt.Sprint(client%2), cancel)
				if client%8 == 0 {
					u.check()
				}
				for client%16 == 1 && ctx.Err() == nil {
					u.check() // until it is this one's turn to end
				}
				done()
				cancel()
			}
		})
	}
	wg.Wait()
	if len(u.calls) != 0 || u.timer.Stop() {
		t.Fatalf("%d kept, or the timer still runs", len(u.calls))
	}
}
