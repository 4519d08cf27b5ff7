//go:build unix

package lock

import (
	"context"
	"syscall"
	"time"

	"fencepost/client"
	"fencepost/internal/rundetails"
)

// This file adds details to the record of a job that runs once: when the command began and exited, and with which
// status. 'fencepost jobs' shows them.
//
// k.turn, a client.OnceTurn, reads and writes the record. It is nil for other jobs. rundetails.Of(k.turn) returns the
// data that lock shares with it: the Details and the time of success for the next write, and the record as it was last
// read (Stored).

// recordTime converts t to UTC and whole milliseconds, which keeps the job's record short.
func recordTime(t time.Time) time.Time { return t.UTC().Truncate(time.Millisecond) }

// now reads the clock that decides which period a run belongs to: k.Once.Now if that is set, or else the wall clock.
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

// setDetails sets the details for the next write of the job's record. It does nothing unless the job runs once.
func (k *lock) setDetails(d rundetails.Details) {
	if k.turn != nil {
		rundetails.Of(k.turn).Details = d
	}
}

// setStartDetails sets the details of a run that is beginning. With --at-most-once, the start already counts as the
// run's success, so setStartDetails sets the time of success too.
func (k *lock) setStartDetails(began time.Time) {
	k.setDetails(rundetails.Details{Began: recordTime(began)})
	if k.Once.AtMostOnce {
		rundetails.Of(k.turn).Succeeded = began
	}
}

// beginIfDue checks under the lease l whether the job is due. If so, it writes the new run to the job's record, with
// its start time as a detail. It returns the run, and whether the job is due.
//
// The details must not use up so much of the cluster's data quota that the next run can't write the record. To admit a
// write, the cluster needs room for both the old and the new value. So if a write with details replaces an existing
// record, that proves that the next run's write will fit too.
//
// Only the first run of an at-most-once job has no record to replace. (For other jobs, the client makes a trial write
// first.) So that run writes the record without details, and adds them in a second write.
func (k *lock) beginIfDue(ctx context.Context, l *client.Lease) (client.OnceRun, bool, error) {
	began := k.now()
	// The usual case: the job is not at-most-once, or it has a record already.
	if !k.Once.AtMostOnce || rundetails.Of(k.turn).Stored != nil {
		k.setStartDetails(began)
		return k.turn.Begin(ctx, l)
	}
	run, due, err := k.turn.Begin(ctx, l)
	if err == nil && due {
		k.setStartDetails(began)
		k.writeDetails()
	}
	return run, due, err
}

// writeDetails writes the current details to the job's record, without changing the run's state. The details are only
// for people, so a failure is ignored.
func (k *lock) writeDetails() {
	if k.turn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), k.limits.details)
	defer cancel()
	_ = rundetails.Of(k.turn).Rewrite(ctx)
}
