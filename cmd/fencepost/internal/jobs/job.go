// Package jobs finds the records of all once-per jobs, judges their age, and prints them.
package jobs

import (
	"cmp"
	"slices"
	"time"

	"fencepost/client"
)

// maxClockSkew is how far in the future a time may be before the check fails.
const maxClockSkew = 10 * time.Minute

// A State says how a job's last run has gone.
type State string

// The states of a job.
const (
	Failed          State = "failed"
	RunningOrFailed State = "running or failed" // the caller may not read the lease
	Running         State = "running"
	Started         State = "started" // at most once, which records no result
	Succeeded       State = "succeeded"
)

// A Job is what its record and its lease say of a job.
type Job struct {
	Key, Lease string
	Name       string // "" for the job without a name
	State      State
	Last       client.OnceRun
	// Success is the start of the last run that counts: one that succeeded, or was made at most once.
	// It is zero if there is none.
	Success time.Time
}

// setRuns takes in a record's runs, oldest first.
func (j *Job) setRuns(runs []client.OnceRun) {
	j.Success = time.Time{}
	for _, run := range runs {
		if run.State != "trying" {
			j.Success = run.Started
		}
	}
	j.Last = runs[len(runs)-1]
	switch j.Last.State {
	case "done":
		j.State = Succeeded
	case "started":
		j.State = Started
	default:
		j.State = RunningOrFailed
	}
}

// Title names the job for people.
func (j *Job) Title() string {
	if j.Name == "" {
		return j.Lease
	}
	return j.Lease + " (" + j.Name + ")"
}

// Overdue returns the jobs that have no success within maxAge, or a time far in the future.
func Overdue(jobs []Job, now time.Time, maxAge time.Duration) (overdue []Job) {
	latest := now.Add(maxClockSkew)
	for _, j := range jobs {
		if j.Success.Before(now.Add(-maxAge)) || j.Success.After(latest) || j.Last.Started.After(latest) {
			overdue = append(overdue, j)
		}
	}
	return overdue
}

func sortUnfinishedFirst(jobs []Job) {
	order := []State{Failed, RunningOrFailed, Running, Started, Succeeded}
	slices.SortFunc(jobs, func(a, b Job) int {
		return cmp.Or(slices.Index(order, a.State)-slices.Index(order, b.State), cmp.Compare(a.Lease, b.Lease), cmp.Compare(a.Name, b.Name))
	})
}
