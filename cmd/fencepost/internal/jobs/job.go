// Package jobs finds the records of all once-per jobs, judges their age, and prints them.
package jobs

import (
	"cmp"
	"slices"
	"time"

	"fencepost/cmd/fencepost/internal/lastruns"
)

// maxClockSkew is how far in the future a time may be before the check fails.
const maxClockSkew = 10 * time.Minute

// A Job is a record, and what it says.
type Job struct {
	Key, Lease string
	Name       string // "" for the job without a name
	lastruns.Verdict
}

// Title names the job for people.
func (j *Job) Title() string {
	if j.Name == "" {
		return j.Lease
	}
	return j.Lease + " (" + j.Name + ")"
}

// Overdue returns the jobs that have no success within maxAge, a time far in the future, or a damaged record.
func Overdue(jobs []Job, now time.Time, maxAge time.Duration) (overdue []Job) {
	latest := now.Add(maxClockSkew)
	for _, j := range jobs {
		if j.Damaged || j.Counted.Before(now.Add(-maxAge)) || j.Counted.After(latest) || j.Last.Started.After(latest) {
			overdue = append(overdue, j)
		}
	}
	return overdue
}

func sortUnfinishedFirst(jobs []Job) {
	order := []lastruns.State{lastruns.Failed, lastruns.RunningOrFailed, lastruns.Running, lastruns.Started, lastruns.Succeeded}
	slices.SortFunc(jobs, func(a, b Job) int {
		return cmp.Or(slices.Index(order, a.State)-slices.Index(order, b.State), cmp.Compare(a.Lease, b.Lease), cmp.Compare(a.Name, b.Name))
	})
}
