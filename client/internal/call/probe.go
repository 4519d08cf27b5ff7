package call

import (
	"context"
	"fmt"
	"sync"
	"time"

	"fencepost/client/internal/endpoints"
	"fencepost/client/internal/retry"
	"fencepost/client/internal/transport"
)

// This file detects a node that hangs while an acquire waits at it. A waiting request gets no response for a long time
// anyway, so its own timeout can't reveal that. Instead, a prober sends the node a probe (GET /livez) every second, and
// cancels the waiting requests if the node stops answering. The waiters of a client share their probers.

const (
	// After a failover, the new leader gives waiters five seconds to reconnect, and then drops them from their queues.
	// The following values let a waiter leave a hung node within that time.
	probeEvery      = time.Second
	minProbeTimeout = time.Second // the shortest timeout of a probe
	maxMissedProbes = 2           // after this many unanswered probes in a row, the node counts as hung
)

// errNodeHangs is the cause with which requests are cancelled when their node has missed its probes.
var errNodeHangs = fmt.Errorf("the node no longer answers: %w", context.Canceled)

// A probeTarget identifies a prober: requests with the same node and probe timeout share one. A request's probe timeout
// is minProbeTimeout times 1, 2 or 4, so there are few probers per node.
type probeTarget struct {
	node    *endpoints.Endpoint
	timeout time.Duration // for the first probe; later timeouts adapt to the node's response time
}

// probers holds one prober for each target that has open requests. The zero value is ready for use.
type probers struct {
	mu      sync.Mutex // guards running, and the requests of each prober
	running map[probeTarget]*prober
}

// A prober checks that a node is alive, on behalf of all requests that wait at its target.
type prober struct {
	requests map[*attempt]context.CancelCauseFunc // the open requests, each with the function that cancels it
	start    *time.Timer                          // starts the probing after probeEvery; most requests end before then
	cancel   context.CancelFunc                   // stops the probing
	running  sync.WaitGroup
}

// probe makes sure that the attempt's node is probed while the request is open. If maxMissedProbes probes in a row get
// no response at all, the prober calls cancelRequest. The caller must call stop when the request has ended.
func (c *Caller) probe(a *attempt, cancelRequest context.CancelCauseFunc) (stop func()) {
	target := probeTarget{a.node, a.probeTimeout}
	c.probers.mu.Lock()
	defer c.probers.mu.Unlock()
	p := c.probers.running[target]
	if p == nil {
		p = c.startProber(target)
	}
	p.requests[a] = cancelRequest
	return func() {
		last := c.probers.leave(target, p, a)
		if last {
			p.stop()
		}
	}
}

// stop stops the probing, and waits for its goroutine if that has started.
func (p *prober) stop() {
	p.cancel()
	neverRan := p.start.Stop()
	if !neverRan {
		p.running.Wait()
	}
}

// startProber creates and registers a prober, which sends its first probe after probeEvery. The caller holds
// c.probers.mu.
func (c *Caller) startProber(target probeTarget) *prober {
	ctx, cancel := context.WithCancel(context.Background())
	p := &prober{requests: make(map[*attempt]context.CancelCauseFunc), cancel: cancel}
	if c.probers.running == nil {
		c.probers.running = make(map[probeTarget]*prober)
	}
	c.probers.running[target] = p
	p.running.Add(1)
	p.start = time.AfterFunc(probeEvery, func() {
		defer p.running.Done()
		c.probeUntilSilent(ctx, target)
		// Either the node hangs, or the prober was stopped. In the second case, no requests are left to cancel.
		c.probers.cancelRequests(target, p)
	})
	return p
}

// probeUntilSilent probes the node until it has missed maxMissedProbes probes in a row, or ctx is done.
func (c *Caller) probeUntilSilent(ctx context.Context, target probeTarget) {
	ticker := time.NewTicker(probeEvery)
	defer ticker.Stop()
	timeout := target.timeout
	missed := 0
	for {
		// While an acquire waits, keep spare connections to other nodes open, for a failover.
		c.Discovery.KeepWarm()
		began := time.Now()
		_, err := target.node.Ping(ctx, "/livez", timeout)
		switch {
		case err == nil:
			missed = 0
			// Allow the next probe twice the time that this one took, but at least minProbeTimeout, and at most
			// a multiple of it.
			timeout = max(minProbeTimeout, min(2*time.Since(began), retry.MaxMultiplier*minProbeTimeout))
		case !transport.OutOfDescriptors(err): // a lack of file descriptors here is not the node's fault
			missed++
			// Ping another node, to learn whether this node or the network is at fault. The second argument is how long
			// this node may be unresponsive in all.
			c.Nodes.CheckNetwork(target.node, maxMissedProbes*timeout)
		}
		if missed == maxMissedProbes {
			return
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// leave removes request a from prober p. If a was its last request, leave unregisters p and returns true.
func (ps *probers) leave(target probeTarget, p *prober, a *attempt) (last bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	delete(p.requests, a)
	if len(p.requests) > 0 {
		return false
	}
	ps.forget(target, p)
	return true
}

// cancelRequests unregisters a prober that has stopped, and cancels its remaining requests. That is safe under the
// mutex, because cancelling a context only wakes other goroutines.
func (ps *probers) cancelRequests(target probeTarget, p *prober) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.forget(target, p)
	for _, cancel := range p.requests {
		cancel(errNodeHangs)
	}
}

// forget unregisters p, unless a newer prober has already replaced it. The caller holds the mutex.
func (ps *probers) forget(target probeTarget, p *prober) {
	if ps.running[target] == p {
		delete(ps.running, target)
	}
}
