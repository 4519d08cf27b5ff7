package lastruns

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/internal/rundetails"
)

// This file derives a job's State from its record and its lease. The record alone can't tell a running job from one
// that has crashed: the job is running only if its run's token still holds the lease.

// A State says how a job's last run went. It is derived, unlike the states that are stored in the record.
type State string

// The states of a job.
const (
	Failed          State = "failed"
	RunningOrFailed State = "running or failed" // the lease, which would tell the two apart, is unknown
	Running         State = "running"
	Started         State = "started" // an at-most-once run, which counts however it ended
	Succeeded       State = "succeeded"
)

// The states that a record stores with each run. The package comment explains them.
const (
	storedTrying  = "trying"
	storedDone    = "done"
	storedStarted = "started"
)

// A Verdict is what a job's record and its lease say about the job.
type Verdict struct {
	State   State
	Result  string             // how the last run ended, in human-readable form; "" if the record doesn't say
	Last    client.OnceRun     // the last run, with its stored state
	Details rundetails.Details // the times and exit status of the last run's command; only 'fencepost lock' records them
	// Success is when the last successful run started. Counted is when the last run that counts started, which may
	// also be an at-most-once run. Each is zero if there is no such run.
	Success, Counted time.Time
	// LateAt is from when the job is late, because a whole period has passed without a success. It is stored with the
	// last run that counts, and is zero if that run lacks it.
	LateAt  time.Time
	Damaged bool // the clients refuse the record, so the job can't run
}

// Judge interprets the value of a job's record. It returns false if value is not such a record. lease is nil if it is
// unknown. The web page has the same function in judge.js, and both must pass testdata/jobs/records.json.
func Judge(value []byte, lease *wire.Lease) (v Verdict, ok bool) {
	runs, damaged := parse(value)
	if len(runs) == 0 {
		return v, false
	}
	v = Verdict{Last: runs[len(runs)-1], Details: lastDetails(value), LateAt: rundetails.LateAt(value), Damaged: damaged}
	for _, run := range runs {
		if run.State == storedDone {
			v.Success = run.Started
		}
		if run.State != storedTrying {
			v.Counted = run.Started
		}
	}
	v.State = v.state(lease)
	v.Result = v.result(lease)
	return v, true
}

// MayBeRunning reports whether the record shows no end of the last run: no success, no end time, and no failure to
// start. The job's state then depends on the lease. It returns false for a damaged record.
func (v *Verdict) MayBeRunning() bool {
	return !v.Damaged && v.Last.State != storedDone && v.Details.Ended.IsZero() && v.Details.NotStarted == ""
}

// state returns the value for v.State. lease is nil if it is unknown.
func (v *Verdict) state(lease *wire.Lease) State {
	holds := func(h wire.Holder) bool { return h.Token == v.Last.Token }
	switch {
	case v.Damaged:
		return Failed
	case v.Last.State == storedDone:
		return Succeeded
	case v.MayBeRunning() && lease != nil && slices.ContainsFunc(lease.Holders, holds):
		return Running
	case v.Last.State == storedStarted:
		return Started
	case v.MayBeRunning() && lease == nil:
		return RunningOrFailed
	}
	return Failed
}

// result returns the text for v.Result. v.State must already be set.
func (v *Verdict) result(lease *wire.Lease) string {
	switch d := v.Details; {
	case v.Damaged:
		return "damaged record"
	case d.NotStarted != "":
		return "can't start: " + d.NotStarted
	case d.Signal != 0:
		return "killed by " + signalName(d.Signal)
	// The command exited with 0, but no success was recorded, as when lock has been asked to exit.
	case d.ExitCode != nil && *d.ExitCode == 0 && v.State == Failed:
		return "interrupted (exit code 0)"
	case d.ExitCode != nil:
		return fmt.Sprint("exit code ", *d.ExitCode)
	// The command began and has no recorded end, yet the lease shows that it is no longer running.
	case !d.Began.IsZero() && v.MayBeRunning() && lease != nil && v.State != Running:
		return "no end recorded"
	}
	return ""
}

// signalName formats a signal's number. It adds the name only for signals that have the same number on all systems.
func signalName(number int) string {
	names := map[int]string{1: "HUP", 2: "INT", 3: "QUIT", 4: "ILL", 6: "ABRT", 8: "FPE", 9: "KILL", 11: "SEGV", 13: "PIPE", 14: "ALRM", 15: "TERM"}
	if name, ok := names[number]; ok {
		return fmt.Sprintf("signal %d (SIG%s)", number, name)
	}
	return fmt.Sprint("signal ", number)
}

// Duration returns how long the last run's command has taken, or has been running. It returns false if that is unknown.
func (v *Verdict) Duration(now time.Time) (time.Duration, bool) {
	end := v.Details.Ended
	if v.State == Running {
		end = now
	}
	if v.Details.Began.IsZero() || end.IsZero() {
		return 0, false
	}
	return max(0, end.Sub(v.Details.Began)), true
}

// Late returns for how long the job has been late. It returns false if it is not.
func (v *Verdict) Late(now time.Time) (time.Duration, bool) {
	if v.LateAt.IsZero() || now.Before(v.LateAt) {
		return 0, false
	}
	return now.Sub(v.LateAt), true
}

// For returns the last run's value or period, as its command found it in FENCEPOST_PERIOD.
func (v *Verdict) For() string {
	if v.Last.Period.IsZero() {
		return v.Last.Value
	}
	return cmp.Or(v.Last.Value, v.Last.Period.Format(time.RFC3339))
}

// parse returns the runs in a job's record, oldest first, or none if value is not such a record. damaged is true if the
// clients would refuse the record, for one of two reasons:
//   - Its optional field "forgotten" is not a string. That field has the latest date among the values that were dropped
//     from the record.
//   - A run has both a period and a value, or neither.
func parse(value []byte) (runs []client.OnceRun, damaged bool) {
	var record struct {
		Runs      []client.OnceRun
		Forgotten any
	}
	if json.Unmarshal(value, &record) != nil {
		return nil, false
	}
	_, isText := record.Forgotten.(string)
	damaged = record.Forgotten != nil && !isText
	for _, run := range record.Runs {
		if run.Started.IsZero() || !slices.Contains([]string{storedDone, storedStarted, storedTrying}, run.State) {
			return nil, false
		}
		hasPeriod, hasValue := !run.Period.IsZero(), run.Value != ""
		if hasPeriod == hasValue {
			damaged = true
		}
	}
	return record.Runs, damaged
}

// lastDetails returns the details of a record's last run. The record must have a run. Malformed details are ignored, as
// the clients ignore them.
func lastDetails(value []byte) rundetails.Details {
	var record struct{ Runs []json.RawMessage }
	var details rundetails.Details
	if json.Unmarshal(value, &record) != nil || json.Unmarshal(record.Runs[len(record.Runs)-1], &details) != nil {
		return rundetails.Details{}
	}
	return details
}
