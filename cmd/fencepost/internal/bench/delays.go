package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
)

// This file has the two works that measure a delay in the cluster, rather than the latency of one request: how late a
// lease expires, and how long it takes to pass from one holder to the next.
//
// w.name is the worker's lease. w.grant(ctx, ttl, wait) acquires that lease without renewing it, and returns the token.

const (
	workExpiry = "expiry"
	expiryTTL  = 300 * time.Millisecond // the TTL of the lease that is left to expire
	// expiryPollLead is how long before the end of the TTL a worker starts to poll the lease. If the lease expired
	// even earlier, the worker can't tell by how much, but still sees that it was early.
	expiryPollLead     = 20 * time.Millisecond
	expiryPollInterval = time.Millisecond
)

// expire acquires a lease, doesn't renew it, and returns how long after its TTL the lease is seen to be free. The TTL
// is counted from just before the acquire was sent. The cluster promises that the lease lasts at least that long (P7),
// so expire fails if it is free earlier.
func (w *worker) expire(ctx context.Context) (late time.Duration, err error) {
	sent := time.Now()
	if _, err := w.grant(ctx, expiryTTL, noWait); err != nil {
		return 0, err
	}
	// Sleep until shortly before the TTL ends, and then poll. sleep returns false if ctx is done.
	for pause := time.Until(sent.Add(expiryTTL - expiryPollLead)); sleep(ctx, pause); pause = expiryPollInterval {
		lease, err := w.client.GetLease(ctx, w.name)
		switch late := time.Since(sent) - expiryTTL; {
		case err != nil:
			return 0, err
		case lease.Held && late > callTimeout:
			return 0, fmt.Errorf("a lease of %s is still held %s later", expiryTTL, callTimeout)
		case lease.Held: // keep polling
		case late < -time.Millisecond: // the cluster clock rounds down to whole milliseconds
			return 0, fmt.Errorf("a lease of %s was free %s early", expiryTTL, -late)
		default:
			return max(0, late), nil
		}
	}
	return 0, ctx.Err()
}

const workHandOff = "hand-off"

// handOff queues a second acquire for the lease that the worker holds, and then releases the lease. It returns the
// time from just before the release was sent until the second acquire is answered. The worker then holds the lease
// with the new token.
func (w *worker) handOff(ctx context.Context) (time.Duration, error) {
	// next is the result of the second acquire, and when it was answered.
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
	w.token = cmp.Or(next.token, w.token) // keep the old token if the second acquire failed
	err = cmp.Or(err, next.err)
	if err == nil && !queued {
		err = errors.New("no hand-off to measure: the lease was free already")
	}
	return next.at.Sub(sent), err
}

// awaitWaiter polls the lease until it has a waiter, and then returns true. It returns false if answered is closed
// first, which means that the acquire is not waiting.
func (w *worker) awaitWaiter(ctx context.Context, answered <-chan struct{}) (queued bool, err error) {
	for {
		select {
		case <-answered:
			return false, nil
		default:
		}
		if lease, err := w.client.GetLease(ctx, w.name); err != nil || lease.QueueLength > 0 {
			return err == nil, err
		}
	}
}
