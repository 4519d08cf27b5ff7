//go:build unix

package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/internal/rundetails"
)

// This file runs a job that runs once: per period (--once-per), or per value. Several machines may start the same
// job, and the job's record tells them whether it is still due. A run counts, so that the job is no longer due,
// when it has succeeded. With --at-most-once, it counts as soon as it has started.
//
// A turn (client.OnceTurn) is one chance to run the job. It reads and writes the job's record. A run's details are its
// times and exit status, which the record has only for people. k.progress() is stderr, unless --quiet is set.

const (
	checkAgainAfter = time.Second     // the delay between attempts to read the job's record
	warnAgainAfter  = 5 * time.Minute // the least time between warnings that those attempts fail
)

// runOnce runs the command if the job is due. It checks that before it waits for the lease, and again when it holds
// the lease.
func (k *lock) runOnce(ctx context.Context, c *client.Client) error {
	turn, err := c.NewOnceTurn(k.Name, k.Once)
	if err != nil {
		return exit.UsageError(err)
	}
	k.turn = turn
	k.failedStart, err = k.newFailedStart(c)
	if err != nil {
		return exit.UsageError(err)
	}
	if run, due, err := k.checkDue(ctx, c, turn); err != nil || !due {
		return k.notRun(run, err)
	}
	if !k.WaitGiven {
		k.Wait = turn.Patience() // one period, or a day for a job that runs once per value
	}
	stopCatching := k.catchForwardedSignals()
	defer stopCatching()
	l, err := k.acquireFenced(ctx, c)
	if err != nil {
		return err
	}
	bounded, cancel := context.WithTimeout(ctx, k.Timeout)
	defer cancel()
	run, due, err := k.beginIfDue(bounded, l)
	if err != nil || !due {
		k.release(l, releaseTimeout)
		return k.notRun(run, err)
	}
	k.reportPeriodBoundary(run)
	k.periodOrValue = periodOrValueOf(run)
	return k.runCommand(l, func() error { return k.recordSuccess(ctx, turn, l) })
}

// checkDue reads the job's record, without the lease, and reports whether the job is due. If not, it returns the run
// that counts. If the cluster is unavailable, checkDue retries for as long as an acquire would: k.Wait plus k.Timeout,
// or without limit if k.Wait is client.Forever.
func (k *lock) checkDue(ctx context.Context, c *client.Client, turn *client.OnceTurn) (client.OnceRun, bool, error) {
	bounded, cancel := WaitBound(ctx, k.Wait, k.Timeout)
	defer cancel()
	stopReporting := tellWaiting(bounded, k.progress(), k.Stderr, c, k.Name, k.Wait)
	defer stopReporting()
	var warnedAt time.Time
	for {
		run, due, err := turn.Check(bounded)
		// The client gives up after its patience, even if we want to wait forever.
		retry := k.Wait == client.Forever && errors.Is(err, client.ErrUnavailable) && ctx.Err() == nil
		if !retry {
			return run, due, err
		}
		if time.Since(warnedAt) >= warnAgainAfter {
			warnedAt = time.Now()
			say(k.Stderr, "warning: can't read the earlier runs, still trying: %s", display.Printable(lastFailure(err).Error()))
		}
		// Some failures, such as an unusable answer, come immediately. Don't retry in a tight loop.
		select {
		case <-time.After(checkAgainAfter):
		case <-ctx.Done():
			return run, due, err
		}
	}
}

// notRun returns the result of a lock that doesn't start its command. If err is nil, the job was not due: it prints
// the earlier run that counts, and returns nil.
func (k *lock) notRun(run client.OnceRun, err error) error {
	if err != nil {
		return NotStarted("the command was not started", err)
	}
	verb := "already ran"
	if run.State != "done" { // an at-most-once run, which counts however it ended
		verb = "was already started"
	}
	say(k.progress(), "%s", display.Printable(fmt.Sprintf("%s %s for %s: by %s with token %d, at %s",
		k.jobName(), verb, periodOrValueOf(run), run.Holder, run.Token, run.Started.Format(time.RFC3339))))
	return nil
}

// jobName returns the job's name for messages.
func (k *lock) jobName() string {
	if k.Once.Name == "" {
		return k.Name
	}
	return fmt.Sprintf("job %s of %s", k.Once.Name, k.Name)
}

// reportFailure prints a line if the command has failed, because cron mails output but ignores the exit code.
func (k *lock) reportFailure(status syscall.WaitStatus) {
	switch job := display.Printable(k.jobName()); {
	case status.Signaled():
		say(k.Stderr, "%s failed: the command was ended by signal %d (%s)", job, status.Signal(), status.Signal())
	case status.ExitStatus() != 0:
		say(k.Stderr, "%s failed: the command exited with %d", job, status.ExitStatus())
	}
}

// recordSuccess stores the success of a command that has exited with 0.
//
// If lock has received TERM or INT, ctx is done, and no success is stored. The command received the signal too, and
// many commands then exit with 0 although their work is half done.
func (k *lock) recordSuccess(ctx context.Context, turn *client.OnceTurn, l *client.Lease) error {
	nextWrite := rundetails.Of(turn)
	nextWrite.Succeeded = nextWrite.Details.Ended
	if k.Once.AtMostOnce { // the run has counted since its start, so only its details are left to write
		k.writeDetails()
		return nil
	}
	if ctx.Err() != nil {
		k.writeDetails()
		return exit.With(ExitNotRecorded, errors.New("the command was asked to end, so its run is not recorded, and may be repeated"))
	}
	// The write may continue past k.Timeout until extension is done. That happens when the lease is lost, or when a
	// signal asks lock to exit.
	extension, endExtension := context.WithCancel(l.Context())
	defer endExtension()
	bounded, cancel := k.recordContext(extension)
	defer cancel()
	var err error
	k.runInterruptibly(endExtension, func() { _, err = turn.Record(bounded) })
	if err != nil {
		return exit.With(ExitNotRecorded, fmt.Errorf("the command succeeded, but %v", exit.ExplainTimeout(bounded, err)))
	}
	return nil
}

// recordContext returns the context for recording a success. If the user has set k.Timeout, the context is done after
// that time. Otherwise it is done once k.Timeout has passed and extension is done too.
func (k *lock) recordContext(extension context.Context) (context.Context, context.CancelFunc) {
	if k.TimeoutGiven {
		return context.WithTimeout(context.Background(), k.Timeout)
	}
	began := time.Now()
	bounded, cancel := context.WithCancelCause(context.Background())
	timeout := time.AfterFunc(k.Timeout, func() {
		if extension.Err() == nil {
			say(k.progress(), "the command succeeded: still trying to record that, while lease %s lasts", k.Name)
		}
		context.AfterFunc(extension, func() { cancel(exit.Timeout(time.Since(began).Round(time.Second))) })
	})
	return bounded, func() {
		timeout.Stop()
		cancel(nil)
	}
}

// periodOrValueOf returns what a run is for: its value, or else the start of its period.
func periodOrValueOf(run client.OnceRun) string {
	return cmp.Or(run.Value, run.Period.Format(time.RFC3339))
}

// reportPeriodBoundary tells the user if a run counts for a period that has not begun yet. It also warns if daylight
// saving time would move the run into another period.
func (k *lock) reportPeriodBoundary(run client.OnceRun) {
	// A run that starts a few seconds before a period's start (run.Period) counts for that period, because schedulers
	// don't fire exactly on time.
	if early := run.Period.Sub(run.Started); early > 0 {
		say(k.progress(), "this run is %s early, and counts for the period from %s", early.Round(time.Millisecond), periodOrValueOf(run))
	}
	// Without a zone, periods follow UTC, whereas the scheduler probably follows local time. Daylight saving moves a
	// run by an hour, which matters only for longer periods.
	if k.Once.Zone == nil && k.Once.Per > time.Hour && changesPeriod(run, k.Once.Per, time.Local) {
		say(k.Stderr, "warning: daylight saving moves this time of day into another UTC period, which would skip a run: give your scheduler's time zone with --once-zone")
	}
}

// changesPeriod reports whether a run at the same local time of day would fall into another UTC period, under any UTC
// offset that zone has within the next year. length is the length of a period.
func changesPeriod(run client.OnceRun, length time.Duration, zone *time.Location) bool {
	_, offset := run.Started.In(zone).Zone()
	sincePeriodStart := max(0, run.Started.Sub(run.Period))
	for week := range 53 {
		_, other := run.Started.AddDate(0, 0, 7*week).In(zone).Zone()
		shift := time.Duration(offset-other) * time.Second
		if shifted := sincePeriodStart + shift; shifted < 0 || shifted >= length {
			return true
		}
	}
	return false
}
