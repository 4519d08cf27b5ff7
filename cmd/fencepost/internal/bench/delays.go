package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

// The works that measure a delay of the cluster, not the time of a request.

const (
	workExpiry = "expiry"
	expiryTTL  = 300 * time.Millisecond // the TTL of the lease that is left to expire
	// expiryPollLead is how long before the end of the TTL a worker starts to poll the lease. If the lease expired
	// even earlier, the worker can't tell by how much, but still sees that it was early.
	expiryPollLead     = 20 * time.Millisecond
	expiryPollInterval = time.Millisecond
)

// expire takes a lease, does nothing, and measures how long after its TTL it is
// seen to be free, counted from before the request left: the same count by which
// it must never be free early (P7).
func (w *worker) expire(ctx context.Context) (late time.Duration, err error) {
	sent := time.Now()
	if _, err := w.grant(ctx, expiryTTL, 0); err != nil {
		return 0, err
	}
	// Sleep until shortly before the TTL ends, and then poll. sleep returns false if ctx is done.
	for pause := time.Until(sent.Add(expiryTTL - expiryPollLead)); sleep(ctx, pause); pause = expiryPollInterval {
		lease, err := w.api.GetLease(ctx, w.name)
		switch late := time.Since(sent) - expiryTTL; {
		case err != nil:
			return 0, err
		case lease.Held && late > callTimeout:
			return 0, fmt.Errorf("a lease of %s is still held %s later", expiryTTL, callTimeout)
		case lease.Held:
		case late < -time.Millisecond: // the cluster clock rounds down to that
			return 0, fmt.Errorf("a lease of %s was free %s early", expiryTTL, -late)
		default:
			return max(0, late), nil
		}
	}
	return 0, ctx.Err()
}

const workHandOff = "hand-off"

// handOff lets the next holder stand in the queue, releases the lease, and measures
// from before the release left until that one has its answer.
func (w *worker) handOff(ctx context.Context) (time.Duration, error) {
	var next struct {
		token uint64
		at    time.Time
		err   error
	}
	waiting, giveUp := context.WithCancel(ctx)
	defer giveUp()
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		next.token, next.err = w.grant(waiting, w.ttl, 2*callTimeout)
		next.at = time.Now()
	}()
	queued, err := w.awaitWaiter(ctx, answered)
	sent := time.Now()
	if queued {
		err = w.release(ctx)
	}
	if err != nil {
		giveUp()
	}
	<-answered
	w.token = cmp.Or(next.token, w.token)
	if err = cmp.Or(err, next.err); err == nil && !queued {
		err = errors.New("no hand-off to measure: the lease was free already")
	}
	return next.at.Sub(sent), err
}

// awaitWaiter returns when somebody waits for the lease, or has been answered.
func (w *worker) awaitWaiter(ctx context.Context, answered <-chan struct{}) (queued bool, err error) {
	for {
		select {
		case <-answered:
			return false, nil
		default:
		}
		if lease, err := w.api.GetLease(ctx, w.name); err != nil || lease.QueueLength > 0 {
			return err == nil, err
		}
	}
}
