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

const (
	checkAgainAfter = time.Second
	warnAgainAfter  = 5 * time.Minute // the least time between warnings that those attempts fail
)

// runOnce runs the command unless another run counts.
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
	if run, due, err := k.check(ctx, c, turn); err != nil || !due {
		return k.notRun(run, err)
	}
	if !k.WaitGiven {
		k.Wait = turn.Patience()
	}
	defer k.notify()()
	l, err := k.acquireFenced(ctx, c)
	if err != nil {
		return err
	}
	bounded, cancel := context.WithTimeout(ctx, k.Timeout)
	defer cancel()
	run, due, err := k.begin(bounded, l)
	if err != nil || !due {
		k.release(l, releaseTimeout)
		return k.notRun(run, err)
	}
	k.reportPeriodBoundary(run)
	k.period = subjectOf(run)
	return k.hold(l, func() error { return k.record(ctx, turn, l) })
}

// check reads the record before the lease is asked for, and waits for a cluster as long as
// a lock without these flags.
func (k *lock) check(ctx context.Context, c *client.Client, turn *client.OnceTurn) (client.OnceRun, bool, error) {
	bounded, cancel := WaitBound(ctx, k.Wait, k.Timeout)
	defer cancel()
	defer tellWaiting(bounded, k.progress(), k.Stderr, c, k.Name, k.Wait)()
	var warnedAt time.Time
	for {
		run, due, err := turn.Check(bounded)
		// Without a deadline, one call ends with the client's patience.
		if k.Wait != client.Forever || !errors.Is(err, client.ErrUnavailable) || ctx.Err() != nil {
			return run, due, err
		}
		if time.Since(warnedAt) >= warnAgainAfter {
			warnedAt = time.Now()
			say(k.Stderr, "warning: can't read the earlier runs, still trying: %s", display.Printable(lastFailure(err).Error()))
		}
		// A document that can't be used ends a call at once.
		select {
		case <-time.After(checkAgainAfter):
		case <-ctx.Done():
			return run, due, err
		}
	}
}

// notRun tells why the command is not started: an error, or else the run that counts.
func (k *lock) notRun(run client.OnceRun, err error) error {
	if err != nil {
		return NotStarted("the command was not started", err)
	}
	verb := "already ran"
	if run.State != "done" {
		verb = "was already started"
	}
	say(k.progress(), "%s", display.Printable(fmt.Sprintf("%s %s for %s: by %s with token %d, at %s",
		k.job(), verb, subjectOf(run), run.Holder, run.Token, run.Started.Format(time.RFC3339))))
	return nil
}

// job names the job in messages.
func (k *lock) job() string {
	if k.Once.Name == "" {
		return k.Name
	}
	return fmt.Sprintf("job %s of %s", k.Once.Name, k.Name)
}

// reportFailure prints a line if the command has failed, because cron mails output but ignores the exit code.
func (k *lock) reportFailure(status syscall.WaitStatus) {
	switch job := display.Printable(k.job()); {
	case status.Signaled():
		say(k.Stderr, "%s failed: the command was ended by signal %d (%s)", job, status.Signal(), status.Signal())
	case status.ExitStatus() != 0:
		say(k.Stderr, "%s failed: the command exited with %d", job, status.ExitStatus())
	}
}

// record is for a command that has exited with 0. ctx has ended if we got TERM or INT: the
// command got it too, and many exit with 0 then, with their work half done.
func (k *lock) record(ctx context.Context, turn *client.OnceTurn, l *client.Lease) error {
	shared := rundetails.Of(turn)
	shared.Succeeded = shared.Details.Ended
	if k.Once.AtMostOnce {
		k.noteDetails()
		return nil
	}
	if ctx.Err() != nil {
		k.noteDetails()
		return exit.With(ExitNotRecorded, errors.New("the command was asked to end, so its run is not recorded, and may be repeated"))
	}
	extension, endExtension := context.WithCancel(l.Context())
	defer endExtension()
	bounded, cancel := k.recordContext(extension)
	defer cancel()
	var err error
	k.untilSignal(endExtension, func() { _, err = turn.Record(bounded) })
	if err != nil {
		return exit.With(ExitNotRecorded, fmt.Errorf("the command succeeded, but %v", err))
	}
	return nil
}

// recordContext returns the context for recording a success. If the user has set k.Timeout, the context is done after
// that time. Otherwise it is done once k.Timeout has passed and extension is done too.
func (k *lock) recordContext(extension context.Context) (context.Context, context.CancelFunc) {
	if k.TimeoutGiven {
		return context.WithTimeout(context.Background(), k.Timeout)
	}
	bounded, cancel := context.WithCancel(context.Background())
	timeout := time.AfterFunc(k.Timeout, func() {
		if extension.Err() == nil {
			say(k.progress(), "the command succeeded: still trying to record that, while lease %s lasts", k.Name)
		}
		context.AfterFunc(extension, cancel)
	})
	return bounded, func() {
		timeout.Stop()
		cancel()
	}
}

func subjectOf(run client.OnceRun) string { return cmp.Or(run.Value, run.Period.Format(time.RFC3339)) }

// reportPeriodBoundary tells the user if a run counts for a period that has not begun yet. It also warns if daylight
// saving time would move the run into another period.
func (k *lock) reportPeriodBoundary(run client.OnceRun) {
	if early := run.Period.Sub(run.Started); early > 0 {
		say(k.progress(), "this run is %s early, and counts for the period from %s", early.Round(time.Millisecond), subjectOf(run))
	}
	if k.Once.Zone == nil && k.Once.Per > time.Hour && changesPeriod(run, k.Once.Per, time.Local) {
		say(k.Stderr, "warning: daylight saving moves this time of day into another UTC period, which would skip a run: give your scheduler's time zone with --once-zone")
	}
}

// changesPeriod says whether a run at the same wall-clock time would be in another UTC period
// under one of the offsets that the zone has within a year.
func changesPeriod(run client.OnceRun, length time.Duration, zone *time.Location) bool {
	_, offset := run.Started.In(zone).Zone()
	sincePeriodStart := max(0, run.Started.Sub(run.Period))
	for week := range 53 {
		_, other := run.Started.AddDate(0, 0, 7*week).In(zone).Zone()
		// moved is how long after the period's start the run would begin under the other offset.
		if moved := sincePeriodStart + time.Duration(offset-other)*time.Second; moved < 0 || moved >= length {
			return true
		}
	}
	return false
}
