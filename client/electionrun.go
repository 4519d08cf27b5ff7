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

// This file has Election.Run. A term is one cycle of Run: campaign, call the application's function lead, and resign.
// It has nothing to do with a Raft term.
//
// Much of the file decides what Run returns when it is stopped, that is, when its context is done. An error of lead is
// an "interruption" if it only says that lead's context was cancelled. Run then returns nil. Any other error is a
// failure. To tell the two apart, Run looks into *OutcomeError (a call got no answer) and unsentWrite (a write was not
// sent, because its lease had ended). Both have these fields:
//
//   - contextCause is context.Cause of the call's context, or nil if that context was not done.
//   - cancelledWithLead is true if the call used lead's context, and the loss of the election's lease cancelled it.

// termPause is the longest pause between two terms. Without a pause, Run would spin if each term failed immediately.
const termPause = time.Second

// Run campaigns until ctx ends, and calls lead each time that it is elected. It publishes value as
// [Election.Campaign] does. As with [Client.Do], the context of lead ends when the lease is lost or ctx ends,
// and lead must return then. Run never has two calls of lead at once.
//
//   - If the lease is lost, Run waits until lead has returned, and campaigns again after up to a second.
//   - If lead returns an error that matches [ErrUnavailable], [ErrUnknown], [ErrStale] or [ErrLost], Run resigns,
//     and campaigns again after up to a second.
//   - If lead returns anything else, Run resigns and returns that, except for the two refusals below.
//     If lead panics, Run resigns and passes the panic on.
//   - When ctx ends, the lease is renewed until lead has returned, so lead can still write under [Lease.Context].
//     Then Run resigns. It returns nil, unless lead has returned an error other than its context's.
//     That also holds if the lease is lost meanwhile.
//
// After two kinds of refusal, whether of the campaign or returned by lead, Run logs a warning and campaigns again:
// [CodeTooManyRequests], and a proxy's 404 once the client has reached the cluster.
// With [WithoutRetry], it returns them.
//
// Run returns any other refusal of the campaign, even a temporary one: a quota, a full queue, or a proxy's 429.
// It also returns an error if the margin ([WithMargin]) is not shorter than the TTL.
// It fails if this Election already leads, or is already campaigning.
//
// To stop Run, cancel ctx. [Client.Close] ends a leader's Run, but a candidate that is still waiting stays
// in the queue until its turn.
func (e *Election) Run(ctx context.Context, value string, lead func(context.Context, *Lease) error) error {
	if err := e.beginCampaign(); err != nil {
		return fmt.Errorf("campaign for %s: %w", e.name, err)
	}
	defer func() {
		e.mu.Lock()
		defer e.mu.Unlock()
		e.campaigning = false
	}()

	ctx = withoutIdempotencyKey(ctx)
	var result error
	loop := retry.Loop{Backoff: retry.Backoff{First: termPause, Max: termPause}}
	loop.RepeatUntil(ctx, func() bool {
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

// term campaigns, calls lead, and resigns. again reports whether Run should start another term.
// If it is false, err is the result of Run.
func (e *Election) term(ctx context.Context, value string, lead func(context.Context, *Lease) error) (again bool, err error) {
	l, err := e.campaign(ctx, value, func(err error) bool {
		// Acquire again if the candidate lost its place in the queue or its grant, or the cluster was down, unless the
		// margin makes every grant useless.
		return !marginTooLong(err) && (lostPlaceOrGrant(err, Forever) || e.retriesOutage(err))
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

	// work is lead's context: it is cancelled with ctx, or when the lease ends. The value leadInContext marks it,
	// so that calls under it can set cancelledWithLead.
	work, cancel := e.c.workContext(context.WithValue(ctx, leadInContext{}, l), l)
	stopping := false // whether ctx was done when lead returned
	defer func() {
		cancel(nil)
		lost := l.releaseAfterWork(ctx) // non-nil if the lease was lost while lead ran
		if lost != nil && !stopping {
			again = true
		}
		// Run was asked to stop. That is not an error, even if lead returned its context's error.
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
	// IsLostRoute recognizes the proxy's 404, but takes the internal form of a refusal.
	answer := &call.Refusal{Problem: wire.Problem{Status: refusal.Status, Code: refusal.Code}, Node: refusal.Node}
	return refusal.Code == CodeTooManyRequests || e.c.caller.IsLostRoute(answer)
}

// wasInterrupted reports whether err, which lead returned, means only that lead's context was cancelled, and not that
// its work failed. ctx is the context of Run, which is done, and work is the context of lead.
func wasInterrupted(ctx, work context.Context, l *Lease, err error) bool {
	contextErrs := []error{ctx.Err(), context.Cause(ctx)}
	if !isLost(l.Err()) {
		return isAny(err, contextErrs...)
	}
	unsent, _ := errors.AsType[unsentWrite](err) // zero if err is another error
	if isAny(unsent.contextCause, contextErrs...) {
		return true // Run's stop had cancelled the write, so it would have failed without the loss, too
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
		// The error is a mere interruption in each of these cases:
		//   - The call used lead's context, and the loss cancelled that.
		//   - The call's context was not cancelled by the loss of any lease.
		//   - The call was a read, and its context was cancelled by Run's stop or by this loss.
		isRead := e.Key == "" // only reads have no idempotency key
		return e.cancelledWithLead || !isLost(e.contextCause) || isRead && isAny(e.contextCause, contextErrs...)
	case unsentWrite:
		return e.cancelledWithLead
	case interface{ Unwrap() []error }:
		// Joined errors are an interruption if each part is one. A part that reports the loss of another lease is
		// ignored, because a Client.Do inside lead adds such a part to its result.
		return !slices.ContainsFunc(e.Unwrap(), func(part error) bool {
			lost, ok := part.(*LostError)
			addedByDo := ok && lost.Token != l.Token()
			return !addedByDo && !isOnlyInterruption(part, contextErrs, l)
		})
	}
	// If the wrapped error does not match contextErrs, err itself is the context's error, and so an interruption.
	// Otherwise the wrapped error decides.
	inner := errors.Unwrap(err)
	return !isAny(inner, contextErrs...) || isOnlyInterruption(inner, contextErrs, l)
}

// marginTooLong reports whether the error of an Acquire with Wait(Forever) shows that the client's margin is at least
// the TTL. While its context is not done, such an Acquire queues again after a grant that arrived too late.
// So on a client that is not closed, it returns ErrLost only if no grant can ever arrive in time.
func marginTooLong(err error) bool { return errors.Is(err, ErrLost) && !errors.Is(err, ErrClosed) }

// isAny reports whether err matches any of the targets.
func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}
