package client

import (
	"context"
	"encoding/json"
	"errors"

	"fencepost/internal/rundetails"
)

// detailsLink is an alias, so that the field that embeds it is not exported.
type detailsLink = rundetails.Link

// shared returns what the turn shares with 'fencepost lock'.
func (t *OnceTurn) shared() *rundetails.Turn { return rundetails.Of(&t.detailsLink) }

// putAttempt stores the run that begins. Unless it counts already, that also shows that its success can be stored.
func (t *OnceTurn) putAttempt(ctx context.Context, run OnceRun, w Write) error {
	plain, err := t.record.with(run).encode(rundetails.Details{})
	if err != nil {
		return err
	}
	// The quota counts a write on top of the value that it replaces, so a value that grows is written twice.
	// The first write has no details, because they might leave no room to replace it.
	if run.State == onceTrying && len(plain) > t.size {
		if err := t.write(ctx, run, rundetails.Details{}, w); err != nil {
			return err
		}
	}
	return t.put(ctx, run, w)
}

// put stores a run with its details, or without them if they don't fit.
func (t *OnceTurn) put(ctx context.Context, run OnceRun, w Write) error {
	shared := t.shared()
	err := t.write(ctx, run, shared.Details, w)
	if shared.Details == (rundetails.Details{}) || !refusedForSize(err) {
		return err
	}
	shared.Details = rundetails.Details{} // a retry under the same idempotency key must send the same value
	return t.write(ctx, run, shared.Details, w)
}

func refusedForSize(err error) bool {
	refusal, ok := errors.AsType[*Error](err)
	return ok && !errors.Is(err, ErrUnknown) && (refusal.Code == CodeQuotaReached || refusal.Code == CodeTooLarge)
}

// rewrite is Rewrite of [rundetails.Turn].
func (t *OnceTurn) rewrite(ctx context.Context) error {
	return t.write(ctx, t.run, t.shared().Details, t.lease.Guard(Held))
}

func (t *OnceTurn) write(ctx context.Context, run OnceRun, details rundetails.Details, w Write) error {
	value, err := t.record.with(run).encode(details)
	if err != nil {
		return err
	}
	w.ContentType = "application/json"
	put, err := t.c.Put(ctx, t.key, value, w.If(t.version))
	if err != nil {
		return err
	}
	t.version, t.size = put.Version, len(value)
	return nil
}

// encode returns the value of the key. Only the last run has details, so they add little to a record of many runs.
func (r onceRecord) encode(last rundetails.Details) ([]byte, error) {
	type detailedRun struct {
		OnceRun
		rundetails.Details
	}
	runs := make([]detailedRun, len(r.Runs))
	for i, run := range r.Runs {
		runs[i].OnceRun = run
	}
	runs[len(runs)-1].Details = last
	return json.Marshal(struct {
		Runs      []detailedRun `json:"runs"`
		Forgotten string        `json:"forgotten,omitempty"`
	}{runs, r.Forgotten})
}
