package main

import (
	"context"
	"sync"
	"time"

	"fencepost/scripts/testkit/cputime"
	"fencepost/scripts/testkit/nodes"
)

// meterCores measures how many cores the nodes use together, until stop is called. It samples, because nodes restart.
func meterCores(all []*nodes.Node) (stop func() float64) {
	began := time.Now()
	latest := map[int]time.Duration{} // by PID
	sample := func() (total time.Duration) {
		for _, n := range all {
			pid := n.PID()
			latest[pid] = max(latest[pid], cputime.Of(pid))
		}
		for _, used := range latest {
			total += used
		}
		return total
	}
	before := sample()
	ctx, cancel := context.WithCancel(context.Background())
	var sampling sync.WaitGroup
	sampling.Go(func() {
		for sleep(ctx, 100*time.Millisecond) == nil {
			sample()
		}
	})
	return func() float64 {
		cancel()
		sampling.Wait()
		return float64(sample()-before) / float64(time.Since(began))
	}
}
