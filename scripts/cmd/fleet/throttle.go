package main

import (
	"context"
	"sync"
	"syscall"
	"time"

	"fencepost/scripts/testkit/nodes"
)

const quotaPeriod = 100 * time.Millisecond

// A throttle imitates a processor quota: it stops the nodes for a part of each period. It also pauses a node.
type throttle struct {
	nodes   []*nodes.Node
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu     sync.Mutex // guards paused, and orders the signals
	paused *nodes.Node
}

// startThrottle lets the nodes run for this part of the time.
func startThrottle(all []*nodes.Node, quota float64) *throttle {
	ctx, cancel := context.WithCancel(context.Background())
	t := &throttle{nodes: all, cancel: cancel}
	if quota < 1 {
		t.running.Go(func() { t.limit(ctx, time.Duration(quota*float64(quotaPeriod))) })
	}
	return t
}

func (t *throttle) limit(ctx context.Context, runFor time.Duration) {
	defer t.signal(syscall.SIGCONT)
	for ctx.Err() == nil {
		t.signal(syscall.SIGCONT)
		time.Sleep(runFor)
		t.signal(syscall.SIGSTOP)
		time.Sleep(quotaPeriod - runFor)
	}
}

func (t *throttle) signal(s syscall.Signal) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, n := range t.nodes {
		if n != t.paused {
			_ = n.Signal(s) // it may be down for a restart
		}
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
