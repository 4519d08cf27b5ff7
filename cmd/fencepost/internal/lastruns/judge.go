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

// A State says how a job's last run has gone.
type State string

// The states of a job.
const (
	Failed          State = "failed"
	RunningOrFailed State = "running or failed" // only the lease would tell
	Running         State = "running"
	Started         State = "started" // at most once, so it counts however it has ended
	Succeeded       State = "succeeded"
)

// A Verdict is what a record and its lease say of a job.
type Verdict struct {
	State   State
	Result  string // how the last run has ended, for people; "" if the record doesn't say
	Last    client.OnceRun
	Details rundetails.Details // of the last run
	// Success is the start of the last run that has succeeded. Counted also takes a run that was made
	// at most once. They are zero if there is no such run.
	Success, Counted time.Time
	LateAt           time.Time // from when the job is late; zero if the run of Counted doesn't say
	Damaged          bool      // the clients refuse the record, so the job can't run
}

// Judge returns false if a value is no record of runs. lease is nil if it is unknown.
// The web page has the same function in judge.js, and both must pass testdata/jobs/records.json.
func Judge(value []byte, lease *wire.Lease) (v Verdict, ok bool) {
	runs, damaged := parse(value)
	if len(runs) == 0 {
		return v, false
	}
	v = Verdict{Last: runs[len(runs)-1], Details: lastDetails(value), LateAt: rundetails.LateAt(value), Damaged: damaged}
	for _, run := range runs {
		if run.State == "done" {
			v.Success = run.Started
		}
		if run.State != "trying" {
			v.Counted = run.Started
		}
	}
	v.State = v.state(lease)
	v.Result = v.result(lease)
	return v, true
}

// MayBeRunning reports whether the state depends on the lease.
func (v *Verdict) MayBeRunning() bool {
	return !v.Damaged && v.Last.State != "done" && v.Details.Ended.IsZero() && v.Details.NotStarted == ""
}

func (v *Verdict) state(lease *wire.Lease) State {
	holds := func(h wire.Holder) bool { return h.Token == v.Last.Token }
	switch {
	case v.Damaged:
		return Failed
	case v.Last.State == "done":
		return Succeeded
	case v.MayBeRunning() && lease != nil && slices.ContainsFunc(lease.Holders, holds):
		return Running
	case v.Last.State == "started":
		return Started
	case v.MayBeRunning() && lease == nil:
		return RunningOrFailed
	}
	return Failed
}

func (v *Verdict) result(lease *wire.Lease) string {
	switch d := v.Details; {
	case v.Damaged:
		return "damaged record"
	case d.NotStarted != "":
		return "can't start: " + d.NotStarted
	case d.Signal != 0:
		return "killed by " + signalName(d.Signal)
	case d.ExitCode != nil && *d.ExitCode == 0 && v.State == Failed:
		return "interrupted (exit code 0)"
	case d.ExitCode != nil:
		return fmt.Sprint("exit code ", *d.ExitCode)
	case !d.Began.IsZero() && v.MayBeRunning() && lease != nil && v.State != Running:
		return "no end recorded"
	}
	return ""
}

// signalName names the signals that have the same number on all systems.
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

// parse returns the runs in a value, oldest first, or none if it is no record.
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
		if run.Started.IsZero() || !slices.Contains([]string{"done", "started", "trying"}, run.State) {
			return nil, false
		}
		damaged = damaged || run.Period.IsZero() == (run.Value == "")
	}
	return record.Runs, damaged
}

// lastDetails returns the details of a record's last run. Malformed ones are ignored, as the clients ignore them.
func lastDetails(value []byte) rundetails.Details {
	var record struct{ Runs []json.RawMessage }
	var details rundetails.Details
	if json.Unmarshal(value, &record) != nil || json.Unmarshal(record.Runs[len(record.Runs)-1], &details) != nil {
		return rundetails.Details{}
	}
	return details
}
