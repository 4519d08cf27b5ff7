package client

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"fencepost/httpapi/wire"
)

const (
	// keyUsable is how long the key of a call can still be used when the call has ended.
	keyUsable = time.Minute
	// askClockEvery is after how many keys the client asks for the cluster clock, unless it knows
	// it from less than goodClock ago. Who makes few calls needs no clock.
	askClockEvery = 100
	goodClock     = 10 * time.Minute
	// maxIdleLanes bounds the lanes that are kept for later calls, at 16 bytes each.
	maxIdleLanes = 1 << 16
)

// clusterClock is what the cluster clock showed when a node told it.
type clusterClock struct {
	ms uint64
	at time.Time
}

// lanes are those that no call is using. The cluster keeps one record for each lane, so its memory
// follows how many calls are in flight, and not how many were made.
type lanes struct {
	mu   sync.Mutex  // guards idle
	idle []wire.Lane // the last is taken first, so that the cluster forgets those that are not needed
}

func (p *lanes) take() (l wire.Lane) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.idle); n > 0 {
		l, p.idle = p.idle[n-1], p.idle[:n-1]
	}
	return l
}

// put takes back the lane of a call that has ended with err. But an OutcomeError shows its key, for a
// retry or a Cancel. The next key of the lane would void that one, so the lane is not used again.
func (p *lanes) put(l wire.Lane, err error) {
	if _, shown := errors.AsType[*OutcomeError](err); shown || l.Sequence() == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) < maxIdleLanes {
		p.idle = append(p.idle, l)
	}
}

// newKey is the Idempotency-Key of all attempts of a call. If the call's key was refused, the next is of a new lane.
func (c *Client) newKey(ctx context.Context, q *call) string {
	if q.lane.Sequence() == 0 {
		q.lane = c.lanes.take()
	} else {
		q.lane = wire.Lane{}
	}
	return q.lane.NextKey(c.keyUntil(ctx, q))
}

// keyUntil is until when the key of a call can be used, by the cluster clock; 0: it has no end. With
// an end, the cluster forgets it a minute after the call and not after ten. That matters for lanes
// that are not used again, and for clusters that know no lanes.
func (c *Client) keyUntil(ctx context.Context, q *call) uint64 {
	clock := c.clock.Load()
	if c.keys.Add(1)%askClockEvery == 0 && (clock == nil || time.Since(clock.at) > goodClock) {
		c.keep.start(func() { c.askClock(c.keep.life) })
	}
	retried := min(c.patient, keyKept) + min(q.wait, keyKept) // Forever plus anything would overflow
	if end, bounded := ctx.Deadline(); bounded {
		retried = time.Until(end)
	}
	if clock == nil || retried > keyKept-keyUsable {
		return 0
	}
	return clock.ms + uint64((time.Since(clock.at) + retried + keyUsable).Milliseconds())
}

func (c *Client) askClock(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, c.attempt)
	defer cancel()
	now := time.Now()
	if told, err := c.cluster(ctx, c.nodes.pick()); err == nil && told.ClockMS > 0 {
		c.clock.Store(&clusterClock{told.ClockMS, now})
	}
}

// needsNewKey says whether a call that was surely not applied was refused only for its key. Either the client
// was wrong about the cluster clock, as after the machine has slept: then it no longer relies on it. Or a clone of
// this process has gone on in the same lane.
func (c *Client) needsNewKey(q *call, o *OutcomeError, err error) bool {
	if e, ok := errors.AsType[*Error](err); !ok || e.Code != wire.CodeKeyExpired || o.Unknown {
		return false
	}
	c.clock.Store(nil)
	return q.lane.Sequence() > 1 || !strings.HasSuffix(o.Key, wire.KeyUntilMark+"0")
}
