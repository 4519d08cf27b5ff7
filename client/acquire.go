package client

import (
	"cmp"
	"context"
	"errors"
	"time"

	"fencepost/client/internal/call"
	"fencepost/client/internal/clock"
	"fencepost/client/internal/retry"
	"fencepost/httpapi/wire"
	"fencepost/internal/causes"
)

// This file acquires a lease and hands it to the keeper, the part of the client that renews leases (keep.go).
//
// An acquisition (acq) has the options and the state of one call of Acquire.
// A lease's deadline here is the client's own, which is earlier than the cluster's by the margin.

// Acquire acquires a lease, and renews it in the background until it is released or lost, or the client is closed.
// It returns [ErrHeld] if somebody else holds the lease, and still does after the [Wait].
//
// ctx limits the call, not the lease. If the call fails with [ErrUnknown], the client cancels it in the
// background, so that no lease or place in the queue is left behind. With [WithIdempotencyKey], that is up to you:
// see [Client.Cancel].
//
// A waiter loses its place if it reaches no node for several seconds, or if the cluster is restored from a backup.
// A grant can also arrive so late that the lease has already expired. In these cases, Acquire queues again for
// the rest of the wait. If no time is left, it returns [ErrCancelled] or [ErrLost].
//
// Leases are not reentrant. If ctx is derived from this lease's context, as in [Client.Do], a waiting Acquire logs a
// warning, and waits until that lease is released.
func (c *Client) Acquire(ctx context.Context, name string, opts ...AcquireOption) (*Lease, error) {
	if c.caller.Tasks.Stopped() { // Close was called
		return nil, callError("acquire "+name, ErrClosed)
	}
	acq, err := newAcquisition(name, c.config.holder, opts)
	if err != nil {
		return nil, err
	}
	if acq.wait > 0 {
		c.warnIfNested(ctx, name, &acq)
	}
	acq.began = time.Now()
	var l *Lease
	err = acq.requeueUntilGranted(ctx, func() (err error) {
		l, err = c.acquire(ctx, name, &acq)
		return err
	})
	return l, err
}

// requeueUntilGranted calls acquire. If that fails because the waiter lost its place in the queue, or because the lease
// expired before the grant arrived, it calls acquire again with the rest of the wait. It does not do so if the
// application chose the idempotency key, because the application may have cancelled the acquire on purpose.
func (a *acquisition) requeueUntilGranted(ctx context.Context, acquire func() error) (err error) {
	wait := a.wait
	loop := retry.Loop{Backoff: retry.DefaultBackoff()}
	loop.RepeatUntil(ctx, func() bool {
		if loop.Attempts > 1 {
			a.waitFor(max(wait-loop.Elapsed(), 0))
		}
		err = acquire()
		if err == nil || a.marginTooLong || appIdempotencyKey(ctx) != "" {
			return true
		}
		requeue := loop.Elapsed() < wait && lostPlaceOrGrant(err, wait)
		return !requeue
	})
	return err
}

// lostPlaceOrGrant reports whether err means that an acquire lost its place in the queue, or its grant, so that a new
// acquire may succeed. wait is the whole wait that the application asked for.
func lostPlaceOrGrant(err error, wait time.Duration) bool {
	switch {
	case errors.Is(err, ErrHeld):
		// One request can wait for at most LongestWait, so a longer wait depends on retries. If none reaches the
		// cluster for minutes, it times the waiter out, although the application wants to wait longer.
		return wait > call.LongestWait
	case errors.Is(err, ErrClosed):
		return false
	}
	return errors.Is(err, ErrCancelled) || errors.Is(err, ErrLost)
}

// acquire makes one acquire call, and hands the lease to the keeper. If the call's outcome is unknown, it cancels the
// call, unless the application chose the idempotency key. If the keeper can't take the lease, it releases the lease.
func (c *Client) acquire(ctx context.Context, name string, acq *acquisition) (*Lease, error) {
	g, answer, err := c.grant(ctx, name, acq)
	if o, ok := errors.AsType[*OutcomeError](err); ok && o.Unknown && appIdempotencyKey(ctx) == "" {
		c.cleanUp("cancel "+name, func(ctx context.Context) error {
			_, err := c.Cancel(ctx, name, o.Key)
			return err
		})
	}
	if err != nil {
		return nil, err
	}
	l := newLease(ctx, c, g, answer.Sent)
	l.cluster = answer.Cluster
	if acq.wait > 0 {
		c.renewIfNearlyOver(ctx, l)
	}
	l.hooks = acq.hooks // the queue of hook calls, so that the hook Waiting runs before Acquired
	l.waited = time.Since(acq.began)
	err = c.keeper.add(l)
	if err != nil {
		acq.marginTooLong = l.margin >= l.ttl // then every grant is lost on arrival, and queueing again is useless
		c.cleanUp("release "+name, l.Release)
		return nil, callError("acquire "+name, err)
	}
	return l, nil
}

// renewIfNearlyOver renews a new lease that has little time left, as when the process was paused while its grant
// arrived. Otherwise the work under the lease might be stopped as soon as it starts. If the renewal fails, the
// lease's deadline is set to now, so that keeper.add treats the lease as lost.
func (c *Client) renewIfNearlyOver(ctx context.Context, l *Lease) {
	left := c.caller.Now().Until(l.deadline)
	alreadyLost := left <= 0
	enoughLeft := left > (l.ttl-l.margin)/renewDivisor
	if alreadyLost || enoughLeft {
		return
	}
	bounded, cancel := context.WithTimeout(withoutIdempotencyKey(ctx), left)
	defer cancel()
	req := call.Post(call.LeasePath(l.Name()) + "/renew")
	var renewed wire.Renewed
	answer, err := c.post(bounded, "renew "+l.Name(), &req, wire.RenewRequest{Token: l.Token()}, &renewed)
	switch {
	case err == nil:
		l.extendDeadline(answer.Sent, duration(renewed.ExpiresInMS))
	case ctx.Err() == nil: // the renewal has failed, and not because the caller gave up
		l.deadline = c.caller.Now()
		causes.Set(l, err)
	}
}

// newLease returns the Lease for a grant, without starting its renewals. sent is when the granted request was sent.
// The first deadline counts from sent, so the time that the request waited in the queue (WaitedMS) is added.
func newLease(ctx context.Context, c *Client, g *Grant, sent clock.Instant) *Lease {
	l := &Lease{c: c, grant: g.Acquired, ttl: duration(g.TTLMS), lost: make(chan struct{})}
	l.margin = cmp.Or(c.config.margin, max(l.ttl/10, minMargin))
	// The lease's context keeps the values of ctx, except the idempotency key, which belongs to the acquire alone.
	l.ctx, l.cancel = context.WithCancelCause(withoutIdempotencyKey(context.WithoutCancel(ctx)))
	l.writes.ctx, l.writes.cancel = context.WithCancelCause(context.Background())
	l.extendDeadline(sent, duration(g.ExpiresInMS+g.WaitedMS))
	return l
}

// Do acquires a lease, calls f, and releases the lease when f has returned or panicked.
// The context of f has the values and the deadline of ctx. It ends when the lease is lost, or when ctx ends,
// and f must return then.
//
// If the acquire fails, Do returns its error, and does not call f. Otherwise it returns the error of f. If the
// lease was lost while f ran, that error is joined with a *[LostError], even if f returned nil: another holder
// may have worked at the same time. A failed release is only logged, because the lease ends by its TTL anyway.
func (c *Client) Do(ctx context.Context, name string, f func(context.Context, *Lease) error, opts ...AcquireOption) (err error) {
	l, err := c.Acquire(ctx, name, opts...)
	if err != nil {
		return err
	}
	defer func() {
		if lost := l.releaseAfterWork(ctx); lost != nil && !isLost(err) {
			err = errors.Join(err, lost)
		}
	}()
	work, cancel := c.workContext(ctx, l)
	defer cancel(nil)
	return f(leaseContext{work, l}, l) // leaseContext makes the context's Err check the lease's deadline
}

// workContext returns the context for the application's work under the given leases. It is a child of ctx that is also
// cancelled when any of the leases ends. That happens before the lease's Lost channel is closed.
func (c *Client) workContext(ctx context.Context, leases ...*Lease) (context.Context, context.CancelCauseFunc) {
	work, cancel := context.WithCancelCause(withoutIdempotencyKey(ctx))
	c.keeper.mu.Lock()
	defer c.keeper.mu.Unlock()
	for _, l := range leases {
		l.cancelWork = cancel // the keeper calls it when the lease ends
		if l.endCause != nil {
			cancel(l.endCause)
		}
	}
	return work, cancel
}

// releaseAfterWork releases a lease after the work under it has returned, even if ctx is done.
// It returns a *LostError if the lease was lost during the work. A failed release is only logged.
func (l *Lease) releaseAfterWork(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
	defer cancel()
	held := l.Err() == nil
	endedEarly, err := l.release(ctx)
	if err != nil {
		l.c.config.log.Warn("the lease was not released, so it ends by its TTL", "lease", l.Name(), "token", l.Token(), "error", err)
	}
	if lost := l.Err(); isLost(lost) {
		return lost
	}
	// endedEarly means that the cluster had ended the lease before this release, and before the client's deadline.
	// That is a loss, unless the work had released the lease itself, in which case held is false.
	if held && endedEarly {
		return &LostError{Name: l.Name(), Token: l.Token(), Reason: wire.ReasonEnded}
	}
	return nil
}

// cleanUp runs undo in the background, to cancel a failed acquire or to release a lease that can't be returned.
// If the client is closed, cleanUp runs undo before it returns, because nothing would wait for a new goroutine.
func (c *Client) cleanUp(what string, undo func(context.Context) error) {
	run := func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
		defer cancel()
		err := undo(ctx)
		if err != nil {
			c.config.log.Warn("could not undo the abandoned acquire, so it ends by itself", "call", what, "error", err)
		}
	}
	tasks := c.caller.Tasks
	// Start refuses new goroutines after Close. CleanupContext lasts for up to a second after Close was called.
	started := tasks.Start(func() { run(tasks.CleanupContext()) })
	if !started {
		run(context.Background())
	}
}
