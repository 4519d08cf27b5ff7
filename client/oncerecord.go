package client

import (
	"encoding/json"
	"errors"
	"slices"
	"time"

	"fencepost/internal/rundetails"
)

// This file has the record of a job that runs once: the JSON value that lists its runs (docs/reference/job-record.md).
// A run is either for a period (Once.Per) or for a value (Once.For). A run "counts" if it keeps the job from running
// again for that period or value.

const (
	// A record keeps the runs for the last maxOnceValues values, each of up to maxOnceValueBytes.
	// So it stays below the cluster's size limit for a key's value, however JSON escapes it.
	maxOnceValues     = 200
	maxOnceValueBytes = 128
)

// The states of a run in the record.
const (
	onceTrying  = "trying"  // an attempt that is running or has failed; it does not count
	onceDone    = "done"    // the run has succeeded, and counts
	onceStarted = "started" // the run has started with Once.AtMostOnce, and counts even if it fails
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
	// Runs has, oldest first, the run for the last period, the runs for the last values, and at most one attempt.
	Runs []OnceRun `json:"runs"`
	// When the record is full, the run for the oldest value is dropped. Of the dropped values that begin with a date,
	// Forgotten is the latest. It is empty if there is none.
	Forgotten string `json:"forgotten,omitempty"`

	// lateAt is the time from which the job is late unless it succeeds again. 'fencepost lock' stores it with the
	// newest run that counts, as late_at. It is zero if that run has none.
	lateAt time.Time
}

// parseOnceRecord decodes and validates a record. It leaves out the attempts, and keeps only the runs that count.
func parseOnceRecord(value []byte) (r onceRecord, err error) {
	if err := json.Unmarshal(value, &r); err != nil {
		return r, err
	}
	broken := func(run OnceRun) bool {
		known := run.State == onceTrying || run.State == onceDone || run.State == onceStarted
		hasPeriod, hasValue := !run.Period.IsZero(), run.Value != ""
		return !known || run.Started.IsZero() || hasPeriod == hasValue
	}
	if len(r.Runs) == 0 || slices.ContainsFunc(r.Runs, broken) {
		return r, errors.New("it has no valid list of runs")
	}
	r.Runs = slices.DeleteFunc(r.Runs, func(run OnceRun) bool { return run.State == onceTrying })
	r.lateAt = rundetails.LateAt(value)
	return r, nil
}

// find returns the run for a value, or the run for the last period if value is empty. It returns nil if there is none.
func (r onceRecord) find(value string) *OnceRun {
	value = comparableValue(value)
	for i := range r.Runs {
		if comparableValue(r.Runs[i].Value) == value {
			return &r.Runs[i]
		}
	}
	return nil
}

// with returns a copy of the record with run appended. It may drop an earlier run:
//
//   - An attempt drops nothing.
//   - A run for a period replaces the earlier run for a period.
//   - A run for a value drops the run for the oldest value, if the record is full.
func (r onceRecord) with(run OnceRun) onceRecord {
	r.Runs = slices.Clone(r.Runs)
	values := 0 // how many of the runs are for a value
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
		// If the dropped value begins with a date, and is earlier than the new run's value, raise Forgotten to it.
		// Without the second condition, a date mistyped as 2099 would make every earlier date count as forgotten.
		if dropped := comparableValue(r.Runs[oldest].Value); beginsWithDate(dropped) && dropped < comparableValue(run.Value) {
			r.Forgotten = max(r.Forgotten, dropped)
		}
		r.Runs = slices.Delete(r.Runs, oldest, oldest+1)
	}
	r.Runs = append(r.Runs, run)
	return r
}

// forgot reports whether the run for a value may have been dropped from the record. It can tell that only for values
// that begin with a date, because other values have no known order.
func (r onceRecord) forgot(value string) bool {
	return beginsWithDate(value) && comparableValue(value) <= r.Forgotten
}

// comparableValue converts an RFC 3339 time to UTC, so that the same instant is the same string in every time zone.
// It returns any other value unchanged.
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
