package main

import (
	"context"
	"errors"
	"fmt"
	"time"
	_ "time/tzdata" // for --once-zone: containers often have no zone files

	"github.com/spf13/pflag"

	"fencepost/client"
)

const onceHelp = `With --once-per or --once-for, any number of machines may start the command, and one runs it:

  fencepost lock nightly --once-per 24h -- ./report

The others wait for it (without --wait: for one period, or with --once-for a day). If it
exits with 0, they say who ran it and exit with 0; if not, the next one tries. Runs are
recorded in the key NAME/once. The command finds the start of its period, or the value, in
FENCEPOST_PERIOD. To forget all runs: fencepost lock NAME -- fencepost kv delete NAME/once`

// onceFlags are the flags of lock that limit how often the command runs.
type onceFlags struct {
	client.Once
	zone string
}

// onceClock is the context key of a func() time.Time that replaces the machine's clock.
type onceClock struct{}

func (o *onceFlags) flags(f *pflag.FlagSet) {
	durationFlag(f, &o.Per, "once-per", time.Second, maxSpan, "run once in each period of this length; days begin at midnight, and weeks on Monday")
	f.StringVar(&o.zone, "once-zone", "", "time zone of the periods, such as Europe/Berlin: give your scheduler's (default UTC)")
	f.StringVar(&o.For, "once-for", "", "run once for this value, such as the scheduled time or the month (at most 128 bytes)")
	f.BoolVar(&o.AtMostOnce, "at-most-once", false, "record the run before it starts, so that a failed one is not repeated")
}

func (o *onceFlags) wanted() bool { return o.Per != 0 || o.For != "" }

// check refuses flags that don't go together, and loads the zone.
func (o *onceFlags) check(f *pflag.FlagSet, a claim) (err error) {
	switch {
	case f.Changed("once-for") && o.For == "":
		return errors.New("--once-for is empty: did the command fail that should print it?")
	case o.Per != 0 && o.For != "":
		return errors.New("give --once-per or --once-for, not both")
	case o.AtMostOnce && !o.wanted():
		return errors.New("--at-most-once needs --once-per or --once-for")
	case o.wanted() && a.take < a.slots:
		return fmt.Errorf("a command that runs once must hold its lease alone: add --take %d", a.slots)
	case !f.Changed("once-zone"):
		return nil
	case o.Per == 0:
		return errors.New("--once-zone needs --once-per")
	}
	if o.Zone, err = time.LoadLocation(o.zone); err != nil || o.zone == "" {
		return fmt.Errorf("--once-zone %q is no time zone: give a name such as Europe/Berlin or UTC", o.zone)
	}
	return nil
}

// runOnce runs the command unless another run counts.
func (k *lock) runOnce(ctx context.Context, c *client.Client) error {
	k.once.Now, _ = ctx.Value(onceClock{}).(func() time.Time)
	turn, err := c.NewOnceTurn(k.name, k.once.Once)
	if err != nil {
		return usageError(err)
	}
	if run, due, err := k.check(ctx, c, turn); err != nil || !due {
		return k.notRun(run, err)
	}
	if !k.waitGiven {
		k.wait = turn.Patience()
	}
	defer k.notify()()
	l, err := k.acquire(ctx, c)
	if err != nil {
		return err
	}
	bounded, cancel := context.WithTimeout(ctx, k.env.timeout)
	defer cancel()
	run, due, err := turn.Begin(bounded, l)
	if err != nil || !due {
		k.release(l, releaseBound)
		return k.notRun(run, err)
	}
	k.tellBoundary(run)
	k.period = subjectOf(run)
	return k.hold(l, func() error { return k.record(ctx, turn) })
}

// check reads the record before the lease is asked for, and waits for a cluster as long as
// a lock without these flags.
func (k *lock) check(ctx context.Context, c *client.Client, turn *client.OnceTurn) (client.OnceRun, bool, error) {
	bounded, cancel := waitBound(ctx, k.wait, k.env.timeout)
	defer cancel()
	defer k.env.tellWaiting(bounded, c, k.name, k.wait)()
	return turn.Check(bounded)
}

// notRun tells why the command is not started: an error, or else the run that counts.
func (k *lock) notRun(run client.OnceRun, err error) error {
	switch {
	case exitCode(err) == exitUsage:
		return usageError(err)
	case errors.Is(err, client.ErrUnknown): // not wrapped: repeating this command would not find out
		return &statusError{exitNotAcquired, fmt.Errorf("the command was not started: %v", err)}
	case err != nil:
		return &statusError{exitNotAcquired, fmt.Errorf("the command was not started: %w", err)}
	}
	verb := "already ran"
	if run.State != "done" {
		verb = "was already started"
	}
	k.env.say("%s", printable(fmt.Sprintf("%s %s for %s: by %s with token %d, at %s",
		k.name, verb, subjectOf(run), run.Holder, run.Token, run.Started.Format(time.RFC3339))))
	return nil
}

// record is for a command that has exited with 0. ctx has ended if we got TERM or INT: the
// command got it too, and many exit with 0 then, with their work half done.
func (k *lock) record(ctx context.Context, turn *client.OnceTurn) error {
	if ctx.Err() != nil && !k.once.AtMostOnce {
		return &statusError{exitNotRecorded, errors.New("the command was asked to end, so its run is not recorded, and may be repeated")}
	}
	bounded, cancel := context.WithTimeout(context.WithoutCancel(ctx), k.env.timeout)
	defer cancel()
	if _, err := turn.Record(bounded); err != nil {
		return &statusError{exitNotRecorded, fmt.Errorf("the command succeeded, but %v", err)}
	}
	return nil
}

func subjectOf(run client.OnceRun) string {
	if run.Value != "" {
		return run.Value
	}
	return run.Period.Format(time.RFC3339)
}

// tellBoundary points out a run whose period is not the obvious one.
func (k *lock) tellBoundary(run client.OnceRun) {
	if early := run.Period.Sub(run.Started); early > 0 {
		k.env.say("this run is %s early, and counts for the period from %s", early.Round(time.Millisecond), subjectOf(run))
	}
	if k.once.Zone == nil && k.once.Per > time.Hour && changesPeriod(run, k.once.Per, time.Local) {
		k.env.warn("daylight saving moves this time of day into another UTC period, which would skip a run: give your scheduler's time zone with --once-zone")
	}
}

// changesPeriod says whether a run at the same wall-clock time would be in another UTC period
// under one of the offsets that the zone has within a year.
func changesPeriod(run client.OnceRun, length time.Duration, zone *time.Location) bool {
	_, offset := run.Started.In(zone).Zone()
	into := max(0, run.Started.Sub(run.Period))
	for week := range 53 {
		_, other := run.Started.AddDate(0, 0, 7*week).In(zone).Zone()
		if moved := into + time.Duration(offset-other)*time.Second; moved < 0 || moved >= length {
			return true
		}
	}
	return false
}
