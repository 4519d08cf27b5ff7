package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"time"

	"fencepost/client/internal/retry"
	"fencepost/internal/causes"
)

// This file records the success of a job that runs once (see once.go). If that write fails, the job may run again,
// so the client retries it for longer than other calls.
// A OnceTurn is one machine's attempt at a run. Its method Begin has set t.lease to the job's lease, and t.run to the
// run. Its state is onceTrying until the success is recorded, and then onceDone. With Once.AtMostOnce, it is always
// onceStarted.

// maxRecordTime is how long the client retries the write that records a success, provided that the lease is held.
const maxRecordTime = 5 * time.Minute

// Record records that the job has succeeded. Call it before you release the lease.
// Its error matches [ErrNotRecorded], and also wraps the reason.
//
// In an outage, Record keeps trying beyond the default patience while the lease lasts, for up to five minutes.
// The end of ctx stops it, and so do the limits that you have set with [WithPatience] or [WithConnectTimeout].
func (t *OnceTurn) Record(ctx context.Context) (OnceRun, error) { return t.recordSuccess(ctx, ctx) }

// recordSuccess implements Record. It first makes one call under ctx, with the client's usual retries. If that gets no
// answer, it repeats the call until retryCtx is done, the lease ends, or recordTime has passed.
func (t *OnceTurn) recordSuccess(ctx, retryCtx context.Context) (OnceRun, error) {
	if t.lease == nil {
		return t.run, fmt.Errorf("%w: it has not begun", ErrNotRecorded)
	}
	if t.run.State != onceTrying { // nothing to write: the success is recorded, or Once.AtMostOnce made the start count
		return t.run, nil
	}
	retryCtx, cancel := context.WithTimeout(retryCtx, t.c.config.recordTime())
	defer cancel()
	stop := context.AfterFunc(t.lease.Context(), cancel)
	defer stop()

	s := onceSuccess{turn: t, key: rand.Text()}
	decided := s.send(ctx)
	if !decided && retryCtx.Err() == nil {
		loop := retry.Loop{Backoff: retry.DefaultBackoff()}
		loop.RepeatUntil(retryCtx, func() bool { return s.send(retryCtx) })
	}
	if s.err != nil {
		return t.run, fmt.Errorf("%w: %w", ErrNotRecorded, s.err)
	}
	t.run.State = onceDone
	return t.run, nil
}

// recordTime returns maxRecordTime, or a lower limit that the application has set.
func (c *config) recordTime() time.Duration {
	if c.calls.NoRetry { // WithoutRetry
		return 0
	}
	limit := maxRecordTime
	if c.patienceGiven { // WithPatience was called
		limit = min(limit, c.calls.Patience)
	}
	if given := c.calls.EndlessConnectTimeout; given > 0 { // WithConnectTimeout was called
		limit = min(limit, given)
	}
	return limit
}

// A onceSuccess is the write that records a success. It may take several calls, which share one idempotency key,
// so that the cluster applies it only once.
type onceSuccess struct {
	turn *OnceTurn
	key  string // the idempotency key
	err  error  // the result of all calls so far; nil after a success, and before the first call
}

// send makes one call, and updates s.err. It returns true if the write was accepted or refused, and false if it
// should be repeated.
func (s *onceSuccess) send(ctx context.Context) (decided bool) {
	t := s.turn
	done := t.run // the run as it is to be recorded
	done.State = onceDone
	// Build the Write by hand, because one from Lease.Guard is not sent once the lease is lost. This one has the
	// default guard mode, Latest, in which the cluster accepts it until somebody else acquires the lease.
	w := Write{Token: t.lease.Token(), Lease: t.name}
	if t.lease.grant.Slots > 1 {
		w.Guard = Held // the cluster requires this guard mode for a shared lease
	}
	err := t.put(WithIdempotencyKey(ctx, s.key), done, w) // writes the job's record with this run
	failure, unanswered := errors.AsType[*OutcomeError](err)
	refusal, refused := errors.AsType[*Error](err)
	// A 404 without a code comes from a proxy that has lost its route to the cluster, so try again.
	if !unanswered && refused && refusal.Status == http.StatusNotFound && refusal.Code == "" {
		t.c.caller.WarnOfLostRoute(err)
		s.err = cmp.Or(s.err, err) // keep the error of an earlier call, if there is one
		return false
	}
	if !unanswered {
		// The write has succeeded, or has failed for good. Suppose that it failed, and an earlier call had an unknown
		// outcome. A stale token or a version mismatch proves that the write was never applied. Any other error, such
		// as a 403, says nothing about the earlier call, so the result must still match ErrUnknown.
		writeRefused := refused && (refusal.Code == CodeStaleToken || refusal.Code == CodeVersionMismatch)
		if err != nil && !writeRefused && errors.Is(s.err, ErrUnknown) {
			err = fmt.Errorf("%w; then: %w", s.err, err)
		}
		s.err = err
		return true
	}
	// The call got no answer. The outcome MaybeAppliedEarlier means that this call changed nothing, but that an earlier
	// call with the same idempotency key may have. s.err says what became of the earlier calls, so report that instead.
	if failure.outcome == retry.MaybeAppliedEarlier {
		if s.err != nil {
			// Keep the outcome of the earlier calls, but not their cause, which may be minutes old.
			if earlier, ok := s.err.(*OutcomeError); ok && failure.Attempts > 1 {
				earlier.setLast(causes.Of(failure))
			}
			return false
		}
		failure.outcome = retry.NotApplied // there was no earlier call
		failure.Unknown = false
	}
	s.err = err
	return false
}
