package bench

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

// The works that measure a delay of the cluster, not the time of a request.

const (
	workExpiry  = "expiry"
	benchLeased = 300 * time.Millisecond // TTL of a lease that is left to run out
	// benchWatched is when a client begins to look, before the TTL is over: a
	// lease that ended earlier by more would not be noticed, but then by much.
	benchWatched = 20 * time.Millisecond
	benchLook    = time.Millisecond // between two looks
)

// expire takes a lease, does nothing, and measures how long after its TTL it is
// seen to be free, counted from before the request left: the same count by which
// it must never be free early (P7).
func (c *benchClient) expire() error {
	sent := time.Now()
	if err := c.take(); err != nil {
		return err
	}
	time.Sleep(time.Until(sent.Add(benchLeased - benchWatched)))
	for {
		if err := c.send(c.again); err != nil {
			return err
		}
		seen := time.Now()
		if bytes.Contains(c.scratch.Bytes(), []byte(`"held":false`)) {
			if c.measured = seen.Sub(sent) - benchLeased; c.measured < 0 {
				return fmt.Errorf("a lease of %s was free %s early", benchLeased, -c.measured)
			}
			return nil
		}
		time.Sleep(benchLook)
	}
}

const workHandOff = "hand-off"

// benchWaitMS is how long the next holder waits: longer than any cell lasts.
const benchWaitMS = 300_000

// prepareHandOff makes the client hold its lease, and a partner to hand it to.
func (c *benchClient) prepareHandOff(ctx context.Context, lease string) error {
	if err := c.take(); err != nil {
		return err
	}
	c.partner = newBenchClient(c.setup, 0)
	c.partner.name = c.name
	body := fmt.Appendf(nil, `{"holder":"bench","ttl_ms":%d,"wait_ms":%d}`, benchTTLMS, benchWaitMS)
	c.partner.acquire = c.setup.request(ctx, "POST", lease+"/acquire", body)
	c.again = c.setup.request(ctx, "GET", lease, nil)
	return nil
}

// handOff lets the partner stand in the queue, releases the lease, and measures
// from before the release left until the partner has its answer.
func (c *benchClient) handOff() error {
	type answer struct {
		at  time.Time
		err error
	}
	next := make(chan answer, 1)
	go func() {
		err := c.partner.take()
		next <- answer{time.Now(), err}
	}()
	for queued := false; !queued; {
		select {
		case a := <-next:
			return cmp.Or(a.err, errors.New("no hand-off to measure: the lease was free already"))
		default:
		}
		if err := c.send(c.again); err != nil {
			return err
		}
		queued = bytes.Contains(c.scratch.Bytes(), []byte(`"queue_length":1`))
	}
	sent := time.Now()
	if err := c.giveBack(); err != nil {
		return err
	}
	a := <-next
	c.measured = a.at.Sub(sent)
	c.token = append(c.token[:0], c.partner.token...)
	return a.err
}
