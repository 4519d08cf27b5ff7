package client

import (
	"encoding/json"
	"errors"
	"slices"
	"time"

	"fencepost/internal/rundetails"
)

const (
	// These limits keep a record below the limit of a value, however JSON escapes it.
	maxOnceValues     = 200
	maxOnceValueBytes = 128
)

// The states of a run in the record.
const (
	onceTrying  = "trying"  // does not count: it is running, or has failed
	onceDone    = "done"    // has succeeded
	onceStarted = "started" // counts whatever became of it: at most once
)

// A OnceRun is one run of a job under [Once].
type OnceRun struct {
	Period  time.Time `json:"period,omitzero"` // with Once.Per, the start of its period
	Value   string    `json:"value,omitempty"` // Once.For
	Started time.Time `json:"started"`         // when its machine called DoOnce, by that machine's clock
	Holder  string    `json:"holder"`
	Token   uint64    `json:"token"`
	// State is "done" after success, "started" with Once.AtMostOnce, and else "trying".
	State string `json:"state"`
}

// onceRecord is the value of a job's key.
type onceRecord struct {
	Runs []OnceRun `json:"runs"` // oldest first: the last period, the last values, and one attempt
	// Forgotten is the latest date among the values that were dropped.
	Forgotten string `json:"forgotten,omitempty"`

	lateAt time.Time // of the newest run that counts; zero if it has none
}

// parseOnceRecord returns the runs that count.
func parseOnceRecord(value []byte) (r onceRecord, err error) {
	if err := json.Unmarshal(value, &r); err != nil {
		return r, err
	}
	broken := func(run OnceRun) bool {
		known := run.State == onceTrying || run.State == onceDone || run.State == onceStarted
		return !known || run.Started.IsZero() || run.Period.IsZero() == (run.Value == "")
	}
	if len(r.Runs) == 0 || slices.ContainsFunc(r.Runs, broken) {
		return r, errors.New("it has no valid list of runs")
	}
	r.Runs = slices.DeleteFunc(r.Runs, func(run OnceRun) bool { return run.State == onceTrying })
	r.lateAt = rundetails.LateAt(value)
	return r, nil
}

// find is the run for a value, or for "" that of the last period; nil if there is none.
func (r onceRecord) find(value string) *OnceRun {
	value = comparableValue(value)
	for i := range r.Runs {
		if comparableValue(r.Runs[i].Value) == value {
			return &r.Runs[i]
		}
	}
	return nil
}

// with is the record after one more run. An attempt replaces nothing.
func (r onceRecord) with(run OnceRun) onceRecord {
	r.Runs = slices.Clone(r.Runs)
	values := 0
	for _, old := range r.Runs {
		if old.Value != "" {
			values++
		}
	}
	switch {
	case run.State == onceTrying:
	case run.Value == "":
		r.Runs = slices.DeleteFunc(r.Runs, func(old OnceRun) bool { return old.Value == "" })
	case values >= maxOnceValues:
		oldest := slices.IndexFunc(r.Runs, func(old OnceRun) bool { return old.Value != "" })
		// A date that was mistyped into the future must not block all dates before it.
		if dropped := comparableValue(r.Runs[oldest].Value); beginsWithDate(dropped) && dropped < comparableValue(run.Value) {
			r.Forgotten = max(r.Forgotten, dropped)
		}
		r.Runs = slices.Delete(r.Runs, oldest, oldest+1)
	}
	r.Runs = append(r.Runs, run)
	return r
}

// forgot says that a value may have been dropped. Only of dates is the order known.
func (r onceRecord) forgot(value string) bool {
	return beginsWithDate(value) && comparableValue(value) <= r.Forgotten
}

// comparableValue spells an instant the same way in every time zone.
func comparableValue(value string) string {
	if t, err := time.Parse(time.RFC3339, value); err == nil {
		return t.UTC().Format(time.RFC3339Nano)
	}
	return value
}

func beginsWithDate(value string) bool {
	_, err := time.Parse(time.DateOnly, value[:min(len(value), len(time.DateOnly))])
	return err == nil
}
