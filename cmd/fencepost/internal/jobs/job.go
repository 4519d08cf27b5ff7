// Package jobs implements 'fencepost jobs'. It finds the records of all jobs that run once, checks when each last
// succeeded, and prints them as a table, as JSON or as metrics. Package lastruns interprets each record.
package jobs

import (
	"cmp"
	"slices"
	"time"

	"fencepost/cmd/fencepost/internal/lastruns"
)

// maxClockSkew is how far in the future a recorded time may be before Overdue reports the job.
const maxClockSkew = 10 * time.Minute

// A Job is a job that runs once, with what its record says about it. That is the embedded Verdict: the job's State, its
// Last run, and more.
type Job struct {
	Key, Lease string // the key of the job's record, and the name of the job's lease
	Name       string // distinguishes jobs that share a lease; "" if the job has no name
	lastruns.Verdict
}

// Title returns the job's human-readable name.
func (j *Job) Title() string {
	if j.Name == "" {
		return j.Lease
	}
	return j.Lease + " (" + j.Name + ")"
}

// Overdue returns the jobs that need attention. A job does if:
//   - its record is damaged, so that it can't run;
//   - its last success started more than maxAge ago, or it has none;
//   - its last success or its last run is dated more than maxClockSkew in the future.
//
// j.Counted is when the last success started, or zero. An at-most-once run counts as a success as soon as it starts.
func Overdue(jobs []Job, now time.Time, maxAge time.Duration) (overdue []Job) {
	latest := now.Add(maxClockSkew)
	for _, j := range jobs {
		tooOld := j.Counted.Before(now.Add(-maxAge))
		inFuture := j.Counted.After(latest) || j.Last.Started.After(latest)
		if j.Damaged || tooOld || inFuture {
			overdue = append(overdue, j)
		}
	}
	return overdue
}

// sortUnfinishedFirst sorts jobs by state, from failed to succeeded, and then by lease and name. Started is the state
// of an at-most-once run, which counts however it ended.
func sortUnfinishedFirst(jobs []Job) {
	order := []lastruns.State{lastruns.Failed, lastruns.RunningOrFailed, lastruns.Running, lastruns.Started, lastruns.Succeeded}
	slices.SortFunc(jobs, func(a, b Job) int {
		return cmp.Or(slices.Index(order, a.State)-slices.Index(order, b.State), cmp.Compare(a.Lease, b.Lease), cmp.Compare(a.Name, b.Name))
	})
}
