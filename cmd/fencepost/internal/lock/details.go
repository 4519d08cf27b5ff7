//go:build unix

package lock

import (
	"context"
	"syscall"
	"time"

	"fencepost/internal/rundetails"
)

// recordTime keeps the times in a record short.
func recordTime(t time.Time) time.Time { return t.UTC().Truncate(time.Millisecond) }

// ending describes a command that has just ended.
func ending(began time.Time, status syscall.WaitStatus) rundetails.Details {
	d := rundetails.Details{Began: recordTime(began), Ended: recordTime(time.Now())}
	if status.Signaled() {
		d.Signal = int(status.Signal())
	} else {
		d.ExitCode = new(status.ExitStatus())
	}
	return d
}

// describe sets the details for the next write of the job's record, if it has one.
func (k *lock) describe(d rundetails.Details) {
	if k.turn != nil {
		rundetails.Of(k.turn).Details = d
	}
}

// noteEnd stores the details of a run whose state doesn't change. They are only for people, so a failure is ignored.
func (k *lock) noteEnd() {
	if k.turn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), k.limits.end)
	defer cancel()
	_ = rundetails.Of(k.turn).Rewrite(ctx)
}
