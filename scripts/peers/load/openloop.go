package load

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// arrivalTimeout limits each operation of an open loop, and so their number. A failed one counts as this slow.
const arrivalTimeout = 10 * time.Second

// Traffic is what has passed between the nodes so far.
type Traffic struct {
	Packets, Lost int64
	FollowerBytes int64 // received by one follower, on average
}

// A Network is a service that can lose and count the packets between its nodes.
type Network interface {
	SetLoss(probability float64)
	Traffic(leader string) Traffic
}

// measureOnNetwork fails if the turn's delay or loss did not show.
func measureOnNetwork(ctx context.Context, callers []*caller, turn Turn, network Network, leader string) (Result, error) {
	network.SetLoss(turn.Loss)
	defer network.SetLoss(0)
	before := network.Traffic(leader)
	var loop openLoop
	if err := loop.run(ctx, callers, turn); err != nil {
		return Result{}, err
	}
	after := network.Traffic(leader)
	if fastest := slices.Min(loop.latencies); fastest < turn.RoundTrip {
		return Result{}, fmt.Errorf("a write took only %v, so the nodes are not %v apart", fastest, turn.RoundTrip)
	}
	if turn.Loss > 0 && after.Lost == before.Lost {
		return Result{}, errors.New("no packet was lost")
	}
	result := summarize(loop.latencies, usage{elapsed: turn.Duration})
	result.RoundTrips = float64(result.Median) / float64(turn.RoundTrip)
	result.Amplification = float64(after.FollowerBytes-before.FollowerBytes) / float64(loop.started*largeValueBytes)
	result.Loss = float64(after.Lost-before.Lost) / float64(after.Packets-before.Packets)
	result.Failures = loop.failures
	result.FirstFailure = loop.firstFailure
	return result, nil
}

// An openLoop starts each operation when it arrives, however many are still running.
type openLoop struct {
	started int

	mu           sync.Mutex      // guards the fields below
	latencies    []time.Duration // of those that arrived after the ramp
	failures     int             // including those of the ramp
	firstFailure error
}

// run makes Poisson arrivals, of which at least one is measured, and waits for all of them.
func (l *openLoop) run(ctx context.Context, callers []*caller, turn Turn) error {
	var running sync.WaitGroup
	start := time.Now()
	ramp := turn.Duration / 3
	for due := time.Duration(0); due < ramp+turn.Duration; l.started++ {
		due += time.Duration(rand.ExpFloat64() / turn.Arrivals * float64(time.Second))
		if await(ctx, time.After(due-time.Since(start))) != nil {
			break
		}
		c := callers[l.started%len(callers)]
		count := l.started / len(callers)
		measured := due >= ramp
		running.Go(func() { l.operate(ctx, c, count, measured) })
	}
	running.Wait()
	return context.Cause(ctx)
}

func (l *openLoop) operate(ctx context.Context, c *caller, count int, measured bool) {
	ctx, cancel := context.WithTimeout(ctx, arrivalTimeout)
	defer cancel()
	began := time.Now()
	err := c.operate(ctx, count)
	latency := time.Since(began)

	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.failures++
		latency = arrivalTimeout
	}
	if l.firstFailure == nil {
		l.firstFailure = err
	}
	if measured {
		l.latencies = append(l.latencies, latency)
	}
}
