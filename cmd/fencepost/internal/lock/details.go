//go:build unix

package lock

import (
	"context"
	"syscall"
	"time"

	"fencepost/client"
	"fencepost/internal/rundetails"
)

// recordTime keeps the times in a record short.
func recordTime(t time.Time) time.Time { return t.UTC().Truncate(time.Millisecond) }

// now reads the clock that decides the periods.
func (k *lock) now() time.Time {
	if k.Once.Now != nil {
		return k.Once.Now()
	}
	return time.Now()
}

// detailsOfExit returns the details of a command that has exited or was killed by a signal.
func detailsOfExit(began, ended time.Time, status syscall.WaitStatus) rundetails.Details {
	d := rundetails.Details{Began: recordTime(began), Ended: recordTime(ended)}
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

// describeStart is describe for a run that begins. With --at-most-once, that counts as its success.
func (k *lock) describeStart(began time.Time) {
	k.describe(rundetails.Details{Began: recordTime(began)})
	if k.Once.AtMostOnce {
		rundetails.Of(k.turn).Succeeded = began
	}
}

// begin is [client.OnceTurn.Begin], and notes the time.
//
// The quota counts a write on top of the value that it replaces. So details that fit on top of a record leave
// room for the next run's write. The first run of an at-most-once job has no record below it, not even a trial
// write, so it adds its details afterwards.
func (k *lock) begin(ctx context.Context, l *client.Lease) (client.OnceRun, bool, error) {
	began := k.now()
	if !k.Once.AtMostOnce || rundetails.Of(k.turn).Stored != nil {
		k.describeStart(began)
		return k.turn.Begin(ctx, l)
	}
	run, due, err := k.turn.Begin(ctx, l)
	if err == nil && due {
		k.describeStart(began)
		k.noteDetails()
	}
	return run, due, err
}

// noteDetails stores the details of a run whose state doesn't change. They are only for people, so a failure is ignored.
func (k *lock) noteDetails() {
	if k.turn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), k.limits.end)
	defer cancel()
	_ = rundetails.Of(k.turn).Rewrite(ctx)
}
