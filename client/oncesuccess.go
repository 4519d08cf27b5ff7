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
)

// maxRecordTime is how long a success is retried while its lease lasts.
const maxRecordTime = 5 * time.Minute

// Record records that the job has succeeded. Call it before you release the lease.
// Its error matches [ErrNotRecorded], and also wraps the reason.
//
// In an outage, Record keeps trying beyond the default patience while the lease lasts, for up to five minutes.
// The end of ctx stops it, and so do the limits that you have set with [WithPatience] or [WithConnectTimeout].
func (t *OnceTurn) Record(ctx context.Context) (OnceRun, error) { return t.recordSuccess(ctx, ctx) }

// recordSuccess makes an ordinary call under ctx. If that gets no answer, it goes on under extension.
func (t *OnceTurn) recordSuccess(ctx, extension context.Context) (OnceRun, error) {
	if t.lease == nil {
		return t.run, fmt.Errorf("%w: it has not begun", ErrNotRecorded)
	}
	if t.run.State != onceTrying {
		return t.run, nil
	}
	extension, cancel := context.WithTimeout(extension, t.c.config.recordTime())
	defer cancel()
	stop := context.AfterFunc(t.lease.Context(), cancel)
	defer stop()

	s := onceSuccess{turn: t, key: rand.Text()}
	decided := s.send(ctx)
	if !decided && extension.Err() == nil {
		loop := retry.Loop{Backoff: retry.DefaultBackoff()}
		loop.Until(extension, func() bool { return s.send(extension) })
	}
	if s.err != nil {
		return t.run, fmt.Errorf("%w: %w", ErrNotRecorded, s.err)
	}
	t.run.State = onceDone
	return t.run, nil
}

// recordTime returns maxRecordTime, or a lower limit that the application has set.
func (c *config) recordTime() time.Duration {
	if c.calls.NoRetry {
		return 0
	}
	limit := maxRecordTime
	if c.patienceGiven {
		limit = min(limit, c.calls.Patience)
	}
	if given := c.calls.EndlessConnectTimeout; given > 0 {
		limit = min(limit, given)
	}
	return limit
}

// A onceSuccess is the write that records a success. All its calls have one idempotency key.
type onceSuccess struct {
	turn *OnceTurn
	key  string
	err  error // of all calls together
}

// send makes one call, and reports whether the write was accepted or refused.
func (s *onceSuccess) send(ctx context.Context) (decided bool) {
	t := s.turn
	done := t.run
	done.State = onceDone
	// Not bound to the lease: the cluster takes the record until somebody else has the lease.
	w := Write{Token: t.lease.Token(), Lease: t.name}
	if t.lease.grant.Slots > 1 {
		w.Guard = Held // the only guard of a lease with slots
	}
	err := t.put(WithIdempotencyKey(ctx, s.key), done, w)
	failure, undecided := errors.AsType[*OutcomeError](err)
	refusal, refused := errors.AsType[*Error](err)
	if !undecided && refused && refusal.Status == http.StatusNotFound && refusal.Code == "" { // a proxy has lost its route
		t.c.caller.WarnOfLostRoute(err)
		s.err = cmp.Or(s.err, err)
		return false
	}
	if !undecided {
		// Only the cluster's decision on the write clears a doubt. A 403, for example, says nothing about earlier calls.
		decision := refused && (refusal.Code == CodeStaleToken || refusal.Code == CodeVersionMismatch)
		if err != nil && !decision && errors.Is(s.err, ErrUnknown) {
			err = fmt.Errorf("%w; then: %w", s.err, err)
		}
		s.err = err
		return true
	}
	if failure.outcome == retry.MaybeAppliedEarlier {
		if s.err != nil {
			return false // the outcome of the earlier calls stands
		}
		failure.outcome = retry.NotApplied // there was no earlier call
		failure.Unknown = false
	}
	s.err = err
	return false
}
