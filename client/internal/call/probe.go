package call

import (
	"context"
	"time"

	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/retry"
)

const (
	// With these, a waiter moves on from a node that hangs before a new leader drops the waiters whose
	// clients have not come back, which is five seconds after it is ready.
	probeEvery      = time.Second
	minProbeTimeout = time.Second
	maxMissedProbes = 2
)

// probe checks that a node is alive while a request is open that is silent by design. It calls giveUp when
// two probes in a row get no response at all. The first probe may take timeout. Later ones may take twice as
// long as the last response did, but at least minTimeout. The returned function ends the probing.
func (c *Caller) probe(ctx context.Context, node *endpoints.Endpoint, timeout, minTimeout time.Duration, giveUp func()) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		ticker := time.NewTicker(probeEvery)
		defer ticker.Stop()
		for missed := 0; missed < maxMissedProbes; {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
			}
			c.Discovery.Refresh()
			began := time.Now()
			_, err := node.Ping(ctx, "/livez", timeout)
			if err != nil {
				missed++
				continue
			}
			missed = 0
			timeout = max(minTimeout, min(2*time.Since(began), retry.MaxStretch*minProbeTimeout))
		}
		giveUp()
	}()
	return func() {
		cancel()
		<-ended
	}
}
