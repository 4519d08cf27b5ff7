package client

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"fencepost/internal/rundetails"
)

// This file writes the record of a job that runs once: the JSON value that lists the job's runs. A OnceTurn, one
// machine's attempt at a run, writes it before the job starts, with the run in the state onceTrying, and again after
// a success. A run "counts" unless it is in that state. With Once.AtMostOnce, the run counts from the first write.
// t.record is the record as last read, and t.version and t.size are the key's current version and size.
// t.record.with(run) returns a copy of the record with run added.
//
// The cluster may be near its storage quota. The command 'fencepost lock' adds two optional parts to a record, which
// are left out if they don't fit:
//
//   - The details of the last run, such as its exit code.
//   - late_at, the time from which the job is late unless it succeeds again.
//
// For the quota, a write needs space for both the new value and the value that it replaces. So a record that has grown
// may fit once, but leave no space for the write that records the success. To find that out before the job starts,
// the client writes the grown record twice. The first of these is called the trial write.

// detailsLink is an alias, so that OnceTurn can embed rundetails.Link without having an exported field.
type detailsLink = rundetails.Link

// shared returns the data that this OnceTurn shares with 'fencepost lock': the Details to record, the time at which
// the run Succeeded (with Once.AtMostOnce, began; zero if lock has not set it), and the key's value as last read (Stored).
func (t *OnceTurn) shared() *rundetails.Turn { return rundetails.Of(&t.detailsLink) }

// putAttempt records a run that is about to start. If its success will need another write, and the record grows,
// putAttempt uses a trial write to check that the success will fit.
func (t *OnceTurn) putAttempt(ctx context.Context, run OnceRun, w Write) error {
	minimalValue, err := t.record.with(run).encode(rundetails.Details{}, time.Time{}) // without details and late_at
	if err != nil {
		return err
	}
	// No trial is needed if the run already counts, so that no write of a success follows, or if the record won't grow.
	if run.State != onceTrying || len(minimalValue) <= t.size {
		return t.put(ctx, run, w)
	}
	version := t.version
	hasLateAt := !t.record.lateAt.IsZero()
	err = t.putAfterTrial(ctx, run, w)
	if !hasLateAt || !refusedForSize(err) {
		return err
	}
	// The record does not fit with late_at, so try again without it. If the version has changed, the trial write was
	// applied. Beside that larger value, only the old value is known to fit, so first write the old value back.
	if t.version != version {
		if err := t.store(ctx, t.shared().Stored, w); err != nil {
			return err
		}
	}
	t.record.lateAt = time.Time{}
	return t.putAfterTrial(ctx, run, w)
}

// putAfterTrial writes the record with run twice. The second write shows that the grown record can be replaced within
// the quota. The first, the trial write, has no details, because they might leave no space for the second.
func (t *OnceTurn) putAfterTrial(ctx context.Context, run OnceRun, w Write) error {
	if err := t.write(ctx, run, rundetails.Details{}, w); err != nil {
		return err
	}
	return t.put(ctx, run, w)
}

// put writes the record with run. If the cluster refuses it for its size, put tries again without the details, and
// then without late_at. It clears them for later calls, too, because a retry under the same idempotency key must
// send the same value.
func (t *OnceTurn) put(ctx context.Context, run OnceRun, w Write) error {
	shared := t.shared()
	for {
		err := t.write(ctx, run, shared.Details, w)
		switch {
		case !refusedForSize(err):
			return err
		case shared.Details != (rundetails.Details{}): // drop the details
			shared.Details = rundetails.Details{}
		case !t.lateAt(run).IsZero(): // drop late_at, by clearing both of its sources
			shared.Succeeded = time.Time{}
			t.record.lateAt = time.Time{}
		default:
			return err
		}
	}
}

// refusedForSize reports whether a write was definitely not applied, because of a quota or a size limit.
func refusedForSize(err error) bool {
	refusal, ok := errors.AsType[*Error](err)
	return ok && !errors.Is(err, ErrUnknown) && (refusal.Code == CodeQuotaReached || refusal.Code == CodeTooLarge)
}

// lateAt returns the late_at to store along with run, or the zero time for none.
// An attempt keeps the late_at of the last run that counts.
func (t *OnceTurn) lateAt(run OnceRun) time.Time {
	succeeded := t.shared().Succeeded
	switch {
	case run.State == onceTrying:
		return t.record.lateAt
	case run.Value != "" || succeeded.IsZero(): // the job has no periods (Once.For), or lock has set no time
		return time.Time{}
	}
	// The job is late once a further whole period has passed without a success.
	return t.once.calendar().lateAt(run.Period, succeeded)
}

// rewrite writes the current run again, with the latest details. 'fencepost lock' calls it as rundetails.Turn.Rewrite.
func (t *OnceTurn) rewrite(ctx context.Context) error {
	return t.write(ctx, t.run, t.shared().Details, t.lease.Guard(Held))
}

// write encodes the record with run and its details, and stores it.
func (t *OnceTurn) write(ctx context.Context, run OnceRun, details rundetails.Details, w Write) error {
	value, err := t.record.with(run).encode(details, t.lateAt(run))
	if err != nil {
		return err
	}
	return t.store(ctx, value, w)
}

// store puts value into the job's key, provided that the key has not changed since this OnceTurn last read or wrote it.
func (t *OnceTurn) store(ctx context.Context, value []byte, w Write) error {
	w.ContentType = "application/json"
	put, err := t.c.Put(ctx, t.key, value, w.If(t.version))
	if err != nil {
		return err
	}
	t.version, t.size = put.Version, len(value)
	return nil
}

// encode returns the record as JSON. It adds the details only to the last run, and lateAt only to the last run that
// counts, so that they add little to a record of many runs.
func (r onceRecord) encode(details rundetails.Details, lateAt time.Time) ([]byte, error) {
	type detailedRun struct {
		OnceRun
		rundetails.Details
		LateAt time.Time `json:"late_at,omitzero"`
	}
	runs := make([]detailedRun, len(r.Runs))
	lastCounted := -1
	for i, run := range r.Runs {
		runs[i].OnceRun = run
		if run.State != onceTrying {
			lastCounted = i
		}
	}
	runs[len(runs)-1].Details = details
	if lastCounted >= 0 {
		runs[lastCounted].LateAt = lateAt
	}
	return json.Marshal(struct {
		Runs      []detailedRun `json:"runs"`
		Forgotten string        `json:"forgotten,omitempty"`
	}{runs, r.Forgotten})
}
