package client

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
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
)

// clusterClock is what the cluster clock showed when a node told it.
type clusterClock struct {
	ms uint64
	at time.Time
}

// newKey is the Idempotency-Key of all attempts of a call. Once the client knows the cluster clock,
// the key says until when it can be used. So the cluster forgets it a minute after the call and not
// after ten, and has room for the keys of many more calls.
func (c *Client) newKey(ctx context.Context, q *call) string {
	clock := c.clock.Load()
	if c.keys.Add(1)%askClockEvery == 0 && (clock == nil || time.Since(clock.at) > goodClock) {
		c.keep.start(func() { c.askClock(c.keep.life) })
	}
	retried := min(c.patient, keyKept) + min(q.wait, keyKept) // Forever plus anything would overflow
	if end, bounded := ctx.Deadline(); bounded {
		retried = time.Until(end)
	}
	if clock == nil || retried > keyKept-keyUsable {
		return rand.Text()
	}
	until := clock.ms + uint64((time.Since(clock.at) + retried + keyUsable).Milliseconds())
	return wire.NewExpiringKey(until)
}

func (c *Client) askClock(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, c.attempt)
	defer cancel()
	now := time.Now()
	if told, err := c.cluster(ctx, c.nodes.pick()); err == nil && told.ClockMS > 0 {
		c.clock.Store(&clusterClock{told.ClockMS, now})
	}
}

// wrongClock says whether a call was refused only because the client was wrong about the cluster
// clock, as after the machine has slept. Then it no longer relies on it.
func (c *Client) wrongClock(o *OutcomeError, err error) bool {
	var e *Error
	wrong := !o.Unknown && strings.Contains(o.Key, wire.KeyUntilMark) && errors.As(err, &e) && e.Code == wire.CodeKeyExpired
	if wrong {
		c.clock.Store(nil)
	}
	return wrong
}
