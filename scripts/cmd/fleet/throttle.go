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
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu     sync.Mutex // guards paused, and orders the signals
	paused *nodes.Node
}

// startThrottle lets each node run for this part of the time. The nodes take turns, since real quotas are not in step.
func startThrottle(all []*nodes.Node, quota float64) *throttle {
	ctx, cancel := context.WithCancel(context.Background())
	t := &throttle{cancel: cancel}
	if quota == 1 {
		return t
	}
	for i, n := range all {
		offset := quotaPeriod * time.Duration(i) / time.Duration(len(all))
		t.running.Go(func() { t.limit(ctx, n, offset, time.Duration(quota*float64(quotaPeriod))) })
	}
	return t
}

func (t *throttle) limit(ctx context.Context, n *nodes.Node, offset, runFor time.Duration) {
	defer t.signal(n, syscall.SIGCONT)
	for next := time.Now().Add(offset); sleep(ctx, time.Until(next)) == nil; next = next.Add(quotaPeriod) {
		t.signal(n, syscall.SIGCONT)
		time.Sleep(runFor)
		t.signal(n, syscall.SIGSTOP)
	}
}

func (t *throttle) signal(n *nodes.Node, s syscall.Signal) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.paused != n {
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
