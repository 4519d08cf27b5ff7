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

const (
	// With these, a waiter moves on from a node that hangs before a new leader drops the waiters whose
	// clients have not come back, which is five seconds after it is ready.
	probeEvery      = time.Second
	minProbeTimeout = time.Second
	maxMissedProbes = 2
)

// errNodeHangs ends the requests at a node that has missed its probes.
var errNodeHangs = fmt.Errorf("the node no longer answers: %w", context.Canceled)

// A probeTarget says how to probe a node. The first probe may take timeout. Later ones may take twice as
// long as the last response did, but at least minProbeTimeout. The timeout has only a few values.
type probeTarget struct {
	node    *endpoints.Endpoint
	timeout time.Duration
}

// probers has one prober for each target that a request is open at. The zero value is ready for use.
type probers struct {
	mu      sync.Mutex // guards running, and the requests of each prober
	running map[probeTarget]*prober
}

// A prober checks that a node is alive, for all requests that are open at it.
type prober struct {
	requests map[*attempt]context.CancelCauseFunc
	start    *time.Timer // of its goroutine; most requests end before that
	cancel   context.CancelFunc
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

func (p *prober) stop() {
	p.cancel()
	neverRan := p.start.Stop()
	if !neverRan {
		p.running.Wait()
	}
}

// startProber needs the mutex.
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

// probeUntilSilent returns when the node has missed too many probes, or ctx has ended.
func (c *Caller) probeUntilSilent(ctx context.Context, target probeTarget) {
	ticker := time.NewTicker(probeEvery)
	defer ticker.Stop()
	timeout := target.timeout
	missed := 0
	for {
		c.Discovery.KeepWarm()
		began := time.Now()
		_, err := target.node.Ping(ctx, "/livez", timeout)
		switch {
		case err == nil:
			missed = 0
			timeout = max(minProbeTimeout, min(2*time.Since(began), retry.MaxStretch*minProbeTimeout))
		case !transport.OutOfDescriptors(err):
			missed++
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

// leave removes a request from its prober, and reports whether it was the last.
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

// forget needs the mutex.
func (ps *probers) forget(target probeTarget, p *prober) {
	if ps.running[target] == p {
		delete(ps.running, target)
	}
}
