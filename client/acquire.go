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
)

// Acquire acquires a lease, and renews it in the background until it is released or lost, or the client is closed.
// It returns [ErrHeld] if somebody else holds the lease, and still does after the [Wait].
//
// ctx limits the call, not the lease. If the call fails with [ErrUnknown], the client cancels it in the
// background, so that no lease or place in the queue is left behind. With [WithIdempotencyKey], that is up to you:
// see [Client.Cancel].
//
// A waiter loses its place if it reaches no node for several seconds, or if the cluster is restored from a backup.
// And an answer can take so long that its lease has already run out. In these cases, Acquire queues again for
// the rest of the wait. If none is left, it returns [ErrCancelled] or [ErrLost].
//
// Leases are not reentrant. If ctx comes from the same lease, as inside [Client.Do], a waiting Acquire logs a
// warning, and waits until that lease is released.
func (c *Client) Acquire(ctx context.Context, name string, opts ...AcquireOption) (*Lease, error) {
	if c.caller.Tasks.Stopped() {
		return nil, callError("acquire "+name, ErrClosed)
	}
	acq, err := newAcquisition(name, c.config.holder, opts)
	if err != nil {
		return nil, err
	}
	if acq.wait > 0 {
		c.warnIfNested(ctx, name, &acq) // warns if the calling work already holds this lease
	}
	acq.began = time.Now()
	var l *Lease
	err = acq.untilGranted(ctx, func() (err error) {
		l, err = c.acquire(ctx, name, &acq)
		return err
	})
	return l, err
}

// untilGranted calls acquire, and again for the rest of the wait whenever that has lost its place in the queue,
// or its lease. Under the application's own key it does not, since the application may have cancelled it.
func (a *acquisition) untilGranted(ctx context.Context, acquire func() error) (err error) {
	wait := a.wait
	loop := retry.Loop{Backoff: retry.DefaultBackoff()}
	loop.Until(ctx, func() bool {
		if loop.Attempts > 1 {
			a.waitFor(max(wait-loop.Elapsed(), 0))
		}
		err = acquire()
		// Stop after a success, if the margin is at least the TTL, if the application chose the idempotency key,
		// if the wait has passed, or if the error means neither a lost place in the queue nor a lost grant.
		return err == nil || a.marginTooLong || ownIdempotencyKey(ctx) != "" || loop.Elapsed() >= wait || !lostPlace(err, wait)
	})
	return err
}

// lostPlace reports whether an acquire has ended before its wait was over, and another one may succeed.
func lostPlace(err error, wait time.Duration) bool {
	switch {
	case errors.Is(err, ErrHeld):
		// One request can't ask for the whole wait, and the cluster got no repeat of it for minutes.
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
	if o, ok := errors.AsType[*OutcomeError](err); ok && o.Unknown && ownIdempotencyKey(ctx) == "" {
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

// renewIfNearlyOver renews a grant that has little time left, as after the process was frozen in the queue.
// Work that started under it might be stopped at once. If the renewal fails, the grant counts as run out.
func (c *Client) renewIfNearlyOver(ctx context.Context, l *Lease) {
	left := c.caller.Now().Until(l.deadline)
	if left <= 0 || left > (l.ttl-l.margin)/renewParts {
		return
	}
	bounded, cancel := context.WithTimeout(WithIdempotencyKey(ctx, ""), left)
	defer cancel()
	req := call.Post(call.LeasePath(l.Name()) + "/renew")
	var renewed wire.Renewed
	answer, err := c.post(bounded, "renew "+l.Name(), &req, wire.RenewRequest{Token: l.Token()}, &renewed)
	switch {
	case err == nil:
		l.granted(answer.Sent, duration(renewed.ExpiresInMS))
	case ctx.Err() == nil:
		l.deadline = c.caller.Now()
		l.renewal.lastErr = err
	}
}

func newLease(ctx context.Context, c *Client, g *Grant, sent clock.Instant) *Lease {
	l := &Lease{c: c, grant: g.Acquired, ttl: duration(g.TTLMS), lost: make(chan struct{})}
	l.margin = cmp.Or(c.config.margin, max(l.ttl/10, minMargin))
	// Not with the key of the acquire, which is for that call alone.
	l.ctx, l.cancel = context.WithCancelCause(WithIdempotencyKey(context.WithoutCancel(ctx), ""))
	l.writes.life, l.writes.stop = context.WithCancelCause(context.Background())
	l.granted(sent, duration(g.ExpiresInMS+g.WaitedMS))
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
	return f(leaseContext{work, l}, l)
}

// workContext returns a child of ctx that also ends with any of the leases, and does so before Lost is closed.
func (c *Client) workContext(ctx context.Context, leases ...*Lease) (context.Context, context.CancelCauseFunc) {
	work, cancel := context.WithCancelCause(WithIdempotencyKey(ctx, ""))
	c.keeper.mu.Lock()
	defer c.keeper.mu.Unlock()
	for _, l := range leases {
		l.stopWork = cancel
		if l.ended != nil {
			cancel(l.ended)
		}
	}
	return work, cancel
}

// releaseAfterWork releases a lease after its work, also if the caller's context has
// ended. It returns a *LostError if the lease was lost during the work.
func (l *Lease) releaseAfterWork(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseBound)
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

// cleanUp cancels or releases what an acquire can't return, in the background. On a closed
// client it blocks, since nobody would wait for a goroutine.
func (c *Client) cleanUp(what string, undo func(context.Context) error) {
	run := func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, releaseBound)
		defer cancel()
		err := undo(ctx)
		if err != nil {
			c.config.log.Warn("could not undo the abandoned acquire, so it ends by itself", "call", what, "error", err)
		}
	}
	tasks := c.caller.Tasks
	started := tasks.Start(func() { run(tasks.CleanupContext()) })
	if !started {
		run(context.Background())
	}
}
