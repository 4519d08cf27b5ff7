package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"fencepost/client/internal/call"
	"fencepost/client/internal/retry"
	"fencepost/httpapi/wire"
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
//   - If lead otherwise returns or panics, Run resigns, and passes that on, except for the two refusals below.
//   - When ctx ends, the lease is renewed until lead has returned, so lead can still write under [Lease.Context].
//     Then Run resigns. It returns nil, unless lead has returned another error than that of its context.
//     That also holds if the lease is lost meanwhile.
//
// Run outlasts two refusals, of the campaign or from lead: [CodeTooManyRequests], and a proxy's 404 once the client
// has reached the cluster. It logs a warning for them. With [WithoutRetry], it returns them.
//
// Run returns any other refusal of the campaign, also one that may pass: a quota, a full queue, or a proxy's 429.
// It also returns if [WithMargin] leaves nothing of the TTL.
// It fails if this Election already leads, or is already campaigning.
//
// To stop Run, cancel ctx. [Client.Close] ends a leader's Run, but a standby stays in the queue until its turn.
func (e *Election) Run(ctx context.Context, value string, lead func(context.Context, *Lease) error) error {
	if err := e.beginCampaign(); err != nil {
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
	return result
}

// term campaigns, leads and resigns. again says that another term should follow.
func (e *Election) term(ctx context.Context, value string, lead func(context.Context, *Lease) error) (again bool, err error) {
	l, err := e.campaign(ctx, value, func(err error) bool {
		// Acquire again if the candidate lost its place in the queue or its grant (lostPlace), or the cluster was
		// down, unless the margin makes every grant useless.
		return !marginTooLong(err) && (lostPlace(err, Forever) || e.retriesOutage(err))
	})
	if err != nil && ctx.Err() != nil {
		return false, nil
	}
	if marginTooLong(err) {
		return false, fmt.Errorf("campaign for %s: the client's margin must be shorter than the TTL: %w", e.name, err)
	}
	if e.isTemporaryRefusal(err) {
		e.c.config.log.Warn("the campaign was refused, campaigning again", "lease", e.name, "error", err)
		return true, nil
	}
	if err != nil {
		return false, err
	}
	e.mu.Lock()
	e.lease = l
	e.mu.Unlock()

	work, cancel := e.c.workContext(context.WithValue(ctx, leadInContext{}, l), l)
	stopping := false
	defer func() {
		cancel(nil)
		lost := l.releaseAfterWork(ctx)
		if lost != nil && !stopping {
			again = true
		}
		if !again && ctx.Err() != nil && wasInterrupted(ctx, work, l, err) {
			err = nil
		}
	}()
	err = lead(leaseContext{work, l}, l)
	stopping = ctx.Err() != nil
	// Unless Run is being stopped, start another term after an outage, a stale token, a loss or a temporary refusal.
	return !stopping && (isAny(err, ErrUnavailable, ErrUnknown, ErrStale, ErrLost) || e.isTemporaryRefusal(err)), err
}

// isTemporaryRefusal reports whether err is one of the two refusals after which Run campaigns again: too many requests,
// or the 404 of a proxy that has lost its route to the cluster. Any other may be the application's own mistake.
func (e *Election) isTemporaryRefusal(err error) bool {
	refusal, ok := errors.AsType[*Error](err)
	if !ok || e.c.config.calls.NoRetry {
		return false
	}
	answer := &call.Refusal{Problem: wire.Problem{Status: refusal.Status, Code: refusal.Code}, Node: refusal.Node}
	return refusal.Code == CodeTooManyRequests || e.c.caller.LostRoute(answer)
}

// wasInterrupted reports whether the error of lead says only that work, its context, has ended. ctx is that of Run.
func wasInterrupted(ctx, work context.Context, l *Lease, err error) bool {
	contextErrs := []error{ctx.Err(), context.Cause(ctx)}
	if !isLost(l.Err()) {
		return isAny(err, contextErrs...)
	}
	unsent, _ := errors.AsType[unsentWrite](err)
	if isAny(unsent.contextCause, contextErrs...) {
		return true // it would not have been sent under a held lease either
	}
	return isOnlyInterruption(err, append(contextErrs, work.Err(), context.Cause(work)), l)
}

// isOnlyInterruption does the work of wasInterrupted for a lease l that was lost. contextErrs are the errors and causes
// of the contexts of Run and lead.
//
// It is not enough that err matches one of them. While Run stops, lead may make a last write under Lease.Context.
// If the loss cancels that write, its error can match contextErrs too, but Run must report it as a failure.
func isOnlyInterruption(err error, contextErrs []error, l *Lease) bool {
	if !isAny(err, contextErrs...) {
		return false
	}
	switch e := err.(type) {
	case *OutcomeError:
		isRead := e.Key == ""
		return e.cancelledWithLead || !isLost(e.contextCause) || isRead && isAny(e.contextCause, contextErrs...)
	case unsentWrite:
		return e.cancelledWithLead
	case interface{ Unwrap() []error }:
		return !slices.ContainsFunc(e.Unwrap(), func(part error) bool {
			lost, ok := part.(*LostError)
			addedByDo := ok && lost.Token != l.Token()
			return !addedByDo && !isOnlyInterruption(part, contextErrs, l)
		})
	}
	inner := errors.Unwrap(err)
	return !isAny(inner, contextErrs...) || isOnlyInterruption(inner, contextErrs, l)
}

// marginTooLong judges the error of an endless Acquire whose context lasts. That queues again
// after a grant that came too late, unless none can come in time.
func marginTooLong(err error) bool { return errors.Is(err, ErrLost) && !errors.Is(err, ErrClosed) }

// isAny reports whether err matches any of the targets.
func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}
