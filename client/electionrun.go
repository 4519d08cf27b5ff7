package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"fencepost/client/internal/retry"
)

// termPause is the longest pause of Run before it campaigns again. The next term may fail at once, too.
const termPause = time.Second

// Run is a candidate until ctx ends, and calls lead each time that it is elected. It publishes value as
// [Election.Campaign] does. As with [Client.Do], the context of lead ends when the lease is lost or ctx ends,
// and lead must return then. Run never has two calls of lead at once.
//
//   - If the lease is lost, Run waits until lead has returned, and campaigns again after up to a second.
//   - If lead returns an error that matches [ErrUnavailable], [ErrUnknown], [ErrStale] or [ErrLost], Run resigns,
//     and campaigns again likewise.
//   - If lead otherwise returns or panics, Run resigns, and passes that on.
//   - When ctx ends, the lease is renewed until lead has returned, so lead can still write under [Lease.Context].
//     Then Run resigns. It returns nil, unless lead has returned another error than that of its context.
//
// Run also returns if the cluster refuses the campaign, the client is closed, or [WithMargin] leaves nothing of the TTL.
// It fails if this Election already leads, or is already campaigning.
func (e *Election) Run(ctx context.Context, value string, lead func(context.Context, *Lease) error) error {
	if err := e.stand(); err != nil {
		return fmt.Errorf("campaign for %s: %w", e.name, err)
	}
	defer func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.campaigning = false
	}()

	ctx = WithIdempotencyKey(ctx, "") // a key of the caller's is for one call, and Run makes many
	var result error
	loop := retry.Loop{Backoff: retry.Backoff{First: termPause, Max: termPause}}
	loop.Until(ctx, func() bool {
		again, err := e.term(ctx, value, lead)
		if !again {
			result = err
		} else if err != nil && !isAny(err, context.Canceled, ErrLost) {
			e.c.config.log.Warn("leading failed, campaigning again", "lease", e.name, "error", err)
		}
		return !again
	})
	if ctx.Err() != nil && isAny(result, ctx.Err(), context.Cause(ctx)) {
		return nil
	}
	return result
}

// term campaigns, leads and resigns. again says that another term should follow.
func (e *Election) term(ctx context.Context, value string, lead func(context.Context, *Lease) error) (again bool, err error) {
	l, err := e.campaign(ctx, value, func(err error) bool {
		return !marginTooLong(err) && (lostPlace(err, Forever) || e.outlasts(err))
	})
	if err != nil && ctx.Err() != nil {
		return false, nil
	}
	if marginTooLong(err) {
		return false, fmt.Errorf("campaign for %s: the client's margin must be shorter than the TTL: %w", e.name, err)
	}
	if err != nil {
		return false, err
	}
	e.mu.Lock()
	e.lease = l
	e.mu.Unlock()

	defer func() {
		lost := l.releaseAfterWork(ctx)
		again = again || lost != nil
	}()
	work, cancel := e.c.workContext(ctx, l)
	defer cancel(nil)
	err = lead(leaseContext{work, l}, l)
	return ctx.Err() == nil && isAny(err, ErrUnavailable, ErrUnknown, ErrStale, ErrLost), err
}

// marginTooLong judges the error of an endless Acquire whose context lasts. That queues again
// after a grant that came too late, unless none can come in time.
func marginTooLong(err error) bool { return errors.Is(err, ErrLost) && !errors.Is(err, ErrClosed) }

// isAny reports whether err matches any of the targets.
func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}
