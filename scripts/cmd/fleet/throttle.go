package main

import (
	"context"
	"sync"
	"syscall"
	"time"

	"fencepost/scripts/testkit/cputime"
	"fencepost/scripts/testkit/nodes"
)

const (
	quotaPeriod = 100 * time.Millisecond
	quotaTick   = 2 * time.Millisecond
)

// A throttle imitates a container's processor quota: it stops a node that has used its part of a period,
// until the next begins. It also pauses a node.
type throttle struct {
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu     sync.Mutex // guards paused, and orders the signals
	paused *nodes.Node
}

// startThrottle gives each node this part of a core. With byClock, the time counts whether a node runs or not.
func startThrottle(all []*nodes.Node, part float64, byClock bool) *throttle {
	ctx, cancel := context.WithCancel(context.Background())
	t := &throttle{cancel: cancel}
	if part == 1 {
		return t
	}
	quota := time.Duration(part * float64(quotaPeriod))
	for _, n := range all {
		t.running.Go(func() {
			defer t.signal(n, syscall.SIGCONT)
			if byClock {
				t.limitByClock(ctx, n, quota)
			} else {
				t.limitByUse(ctx, n, quota)
			}
		})
	}
	return t
}

func (t *throttle) limitByUse(ctx context.Context, n *nodes.Node, quota time.Duration) {
	allowed := cputime.Of(n.PID())
	for ctx.Err() == nil {
		end := time.Now().Add(quotaPeriod)
		used := cputime.Of(n.PID())
		allowed = min(allowed, used) + quota // an overrun is paid back, and nothing is saved up
		if used < allowed {
			t.signal(n, syscall.SIGCONT)
		}
		for time.Now().Before(end) && cputime.Of(n.PID()) < allowed {
			time.Sleep(quotaTick)
		}
		if left := time.Until(end); left > 0 {
			t.signal(n, syscall.SIGSTOP)
			time.Sleep(left)
		}
	}
}

func (t *throttle) limitByClock(ctx context.Context, n *nodes.Node, quota time.Duration) {
	for next := time.Now(); sleep(ctx, time.Until(next)) == nil; next = next.Add(quotaPeriod) {
		t.signal(n, syscall.SIGCONT)
		time.Sleep(quota)
		t.signal(n, syscall.SIGSTOP)
	}
}

func (t *throttle) signal(n *nodes.Node, s syscall.Signal) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n != t.paused {
		_ = n.Signal(s) // it may be down for a restart
	}
}

// pause stops a node for a while, whatever its quota.
func (t *throttle) pause(ctx context.Context, n *nodes.Node, d time.Duration) error {
	t.setPaused(n)
	defer t.setPaused(nil)
	if err := n.Pause(ctx); err != nil {
		return err
	}
	if err := sleep(ctx, d); err != nil {
		return err
	}
	return n.Resume()
}

func (t *throttle) setPaused(n *nodes.Node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.paused = n
}

func (t *throttle) stop() {
	t.cancel()
	t.running.Wait()
}
