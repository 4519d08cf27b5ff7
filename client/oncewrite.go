package client

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"fencepost/internal/rundetails"
)

// detailsLink is an alias, so that the field that embeds it is not exported.
type detailsLink = rundetails.Link

// shared returns what the turn shares with 'fencepost lock'.
func (t *OnceTurn) shared() *rundetails.Turn { return rundetails.Of(&t.detailsLink) }

// putAttempt stores the run that begins. Unless it counts already, that also shows that its success can be stored.
func (t *OnceTurn) putAttempt(ctx context.Context, run OnceRun, w Write) error {
	plain, err := t.record.with(run).encode(rundetails.Details{}, time.Time{})
	if err != nil {
		return err
	}
	if run.State != onceTrying || len(plain) <= t.size {
		return t.put(ctx, run, w)
	}
	version := t.version
	carrying := !t.record.lateAt.IsZero()
	err = t.putAfterTrial(ctx, run, w)
	if !carrying || !refusedForSize(err) {
		return err
	}
	if t.version != version { // with late_at, the trial write has left room only for the value that it replaced
		if err := t.store(ctx, t.shared().Stored, w); err != nil {
			return err
		}
	}
	t.record.lateAt = time.Time{}
	return t.putAfterTrial(ctx, run, w)
}

// putAfterTrial writes a value that grows twice, because the quota counts a write on top of the value that it replaces.
// The first write has no details, because they might leave no room to replace it.
func (t *OnceTurn) putAfterTrial(ctx context.Context, run OnceRun, w Write) error {
	if err := t.write(ctx, run, rundetails.Details{}, w); err != nil {
		return err
	}
	return t.put(ctx, run, w)
}

// put stores a run. If that doesn't fit, it leaves out the details, and then late_at.
// They stay cleared, because a retry under the same idempotency key must send the same value.
func (t *OnceTurn) put(ctx context.Context, run OnceRun, w Write) error {
	shared := t.shared()
	for {
		err := t.write(ctx, run, shared.Details, w)
		switch {
		case !refusedForSize(err):
			return err
		case shared.Details != (rundetails.Details{}):
			shared.Details = rundetails.Details{}
		case !t.lateAt(run).IsZero():
			shared.Succeeded = time.Time{}
			t.record.lateAt = time.Time{}
		default:
			return err
		}
	}
}

func refusedForSize(err error) bool {
	refusal, ok := errors.AsType[*Error](err)
	return ok && !errors.Is(err, ErrUnknown) && (refusal.Code == CodeQuotaReached || refusal.Code == CodeTooLarge)
}

// lateAt returns from when the job is late once this run is stored, or zero. An attempt keeps the time of the last success.
func (t *OnceTurn) lateAt(run OnceRun) time.Time {
	succeeded := t.shared().Succeeded
	switch {
	case run.State == onceTrying:
		return t.record.lateAt
	case run.Value != "" || succeeded.IsZero():
		return time.Time{}
	}
	return t.once.calendar().lateAt(run.Period, succeeded)
}

// rewrite is Rewrite of [rundetails.Turn].
func (t *OnceTurn) rewrite(ctx context.Context) error {
	return t.write(ctx, t.run, t.shared().Details, t.lease.Guard(Held))
}

func (t *OnceTurn) write(ctx context.Context, run OnceRun, details rundetails.Details, w Write) error {
	value, err := t.record.with(run).encode(details, t.lateAt(run))
	if err != nil {
		return err
	}
	return t.store(ctx, value, w)
}

func (t *OnceTurn) store(ctx context.Context, value []byte, w Write) error {
	w.ContentType = "application/json"
	put, err := t.c.Put(ctx, t.key, value, w.If(t.version))
	if err != nil {
		return err
	}
	t.version, t.size = put.Version, len(value)
	return nil
}

// encode returns the value of the key. Only the last run has details, and only the last that counts has late_at,
// so they add little to a record of many runs.
func (r onceRecord) encode(last rundetails.Details, lateAt time.Time) ([]byte, error) {
	type detailedRun struct {
		OnceRun
		rundetails.Details
		LateAt time.Time `json:"late_at,omitzero"`
	}
	runs := make([]detailedRun, len(r.Runs))
	counted := -1
	for i, run := range r.Runs {
		runs[i].OnceRun = run
		if run.State != onceTrying {
			counted = i
		}
	}
	runs[len(runs)-1].Details = last
	if counted >= 0 {
		runs[counted].LateAt = lateAt
	}
	return json.Marshal(struct {
		Runs      []detailedRun `json:"runs"`
		Forgotten string        `json:"forgotten,omitempty"`
	}{runs, r.Forgotten})
}
