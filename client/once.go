package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"
)

// This file and the other once*.go files run a job once in each period, or once for each value, on all machines
// together. The job's record is a key that lists its runs (docs/reference/job-record.md). A machine checks the record,
// acquires the job's lease, checks again, records its attempt, runs the job, and records the success.

// ErrNotRecorded says that a job has succeeded, but that the success may not have been recorded.
// So the job may run again.
var ErrNotRecorded = errors.New("the run may not be recorded, so it may be repeated")

// Once says how often a job runs, on all machines together. Set either Per or For.
//
// Runs are recorded in the key LEASE/once, where LEASE is the name of the job's lease, which owns the key.
// If the field Name is set, the key is LEASE/once/NAME.
type Once struct {
	// Per is the length of a period, at least a second. Periods that divide a day begin at
	// midnight, and weeks on Monday. You may schedule the job for any time of the period. The
	// machines' starts may then be up to 20 seconds apart, or a quarter of the period if that is less.
	Per time.Duration
	// Zone is the time zone of midnight; nil means UTC. Pass your scheduler's zone, so that both agree
	// on days that have 23 or 25 hours.
	Zone *time.Location

	// For identifies a run in up to 128 bytes, such as its scheduled time. The last 200 values
	// are remembered, and may come in any order. For a value that has been forgotten, the job runs
	// again. But if that value begins with a date (2006-01-02), you get an error instead.
	// Two RFC 3339 times are the same value if they are the same instant, whatever their zones.
	For string

	// AtMostOnce records a run before it starts, so that it is not repeated if it fails.
	AtMostOnce bool

	// Now is this machine's clock; nil means time.Now.
	Now func() time.Time

	// Name gives the job its own record, so that several jobs can share a lease. It has 1 to 64 of
	// A-Z a-z 0-9 . _ -, begins with a letter or digit, and is not "once". A new name starts an empty
	// record, so a job that has already run in this period runs again.
	Name string
}

// check returns an error if the fields Per, Zone and For are invalid, or don't fit together.
// The first argument of invalid is the name of a request's field, and is empty because these are in no request.
func (o Once) check() error {
	hasPeriod, hasValue := o.Per != 0, o.For != ""
	switch {
	case hasPeriod == hasValue:
		return invalid("", "give either a period or a value to run once for")
	case !hasValue && o.Per < time.Second:
		return invalid("", "a period is at least 1s, not %s", o.Per)
	case hasValue && o.Zone != nil:
		return invalid("", "a time zone needs a period")
	case o.Zone == time.Local:
		return invalid("", "the local time zone can differ between machines: name one, such as Europe/Berlin")
	case len(o.For) > maxOnceValueBytes:
		return invalid("", "a value to run once for is at most %d bytes, and this one has %d", maxOnceValueBytes, len(o.For))
	case !utf8.ValidString(o.For) || strings.ContainsFunc(o.For, unicode.IsControl):
		return invalid("", "a value to run once for is at most %d bytes of UTF-8, without control characters", maxOnceValueBytes)
	}
	return nil
}

// calendar returns the division of time into this job's periods.
func (o Once) calendar() calendar { return calendar{o.Per, cmp.Or(o.Zone, time.UTC)} }

// DoOnce is like [Client.Do], for a job that several machines start, but that should run only once in each
// period, or once for each value. It returns the successful run, and whether it called f. If the job has already
// run, that is not an error.
//
// While the job runs on another machine, DoOnce waits, and calls f if that run fails. Without the option [Wait],
// it waits for [OnceTurn.Patience], and then returns [ErrHeld]. Before it calls f, DoOnce writes the
// attempt to the job's record, which shows that the run can be recorded.
//
// A run is successful if f returns nil before its context ends. So work is repeated if f fails, if the
// process dies or loses the lease before the run is recorded, and perhaps after
// [ErrNotRecorded]. With [Once.AtMostOnce], such work is left undone instead.
//
// In an outage, DoOnce retries the record of a success as [OnceTurn.Record] does. Even if ctx ends meanwhile,
// it keeps trying for as long as an ordinary call would ([WithPatience]).
func (c *Client) DoOnce(ctx context.Context, name string, once Once, f func(context.Context, *Lease, OnceRun) error, opts ...AcquireOption) (run OnceRun, ran bool, err error) {
	t, err := c.NewOnceTurn(name, once)
	if err != nil {
		return run, false, err
	}
	run, due, err := t.Check(ctx)
	if err != nil || !due {
		return run, false, err
	}
	settled := false // the job turned out not to be due, or its success is recorded
	err = c.Do(ctx, name, func(ctx context.Context, l *Lease) (err error) {
		run, ran, err = t.Begin(ctx, l)
		if err != nil || !ran {
			settled = err == nil
			return err
		}
		if err := f(ctx, l, run); err != nil {
			return err
		}
		if ctx.Err() != nil { // f may have been interrupted, so its nil does not prove success
			return context.Cause(ctx)
		}
		// The first call to record the success ignores the end of ctx. Further calls stop when ctx is done.
		run, err = t.recordSuccess(context.WithoutCancel(ctx), ctx)
		settled = err == nil
		return err
	}, append([]AcquireOption{Wait(t.Patience())}, opts...)...)
	if settled { // a loss of the lease no longer matters
		err = nil
	}
	return run, ran, err
}

// A OnceTurn is one machine's attempt at a run. It has the steps of [Client.DoOnce], for programs
// that acquire and release the lease themselves. It is not safe for concurrent use.
type OnceTurn struct {
	// detailsLink holds data that only the command 'fencepost lock' exchanges with the turn, such as an exit code
	// for the record. The method shared returns that data.
	detailsLink

	c         *Client
	name, key string // the name of the job's lease, and the key of its record
	once      Once
	startedAt time.Time // when NewOnceTurn was called; it decides the period

	record  onceRecord // as last read, without the attempts that are unfinished or have failed
	version uint64     // the key's version as last read or written; 0 if the key does not exist
	size    int        // the size of the key's value in bytes
	run     OnceRun    // this machine's run; set by Begin
	lease   *Lease     // the job's lease; nil until Begin has recorded the attempt
}

// NewOnceTurn starts this machine's attempt at a run of the job. It reads the clock now, so the period does not
// depend on how long you wait for the lease.
func (c *Client) NewOnceTurn(name string, once Once) (*OnceTurn, error) {
	key, nameErr := onceKey(name, once.Name)
	if err := cmp.Or(once.check(), nameErr); err != nil {
		return nil, fmt.Errorf("run %s once: %w", abbreviate(name), err)
	}
	if once.Now == nil {
		once.Now = time.Now
	}
	return &OnceTurn{c: c, name: name, key: key, once: once, startedAt: once.Now().UTC()}, nil
}

// Patience returns how long it is worth waiting for another machine's run: one period, or one day with [Once.For].
// That limits how many waiters pile up behind a job that hangs.
func (t *OnceTurn) Patience() time.Duration { return cmp.Or(t.once.Per, 24*time.Hour) }

// Check reports whether the job is due. If not, run is the one that has already happened. Check needs no lease,
// so another machine may still get ahead of you: only "not due" is final.
func (t *OnceTurn) Check(ctx context.Context) (run OnceRun, due bool, err error) {
	if err := t.read(ctx); err != nil {
		return run, false, err
	}
	run = OnceRun{Value: t.once.For, Started: t.startedAt}
	// last is the recorded run for this value or, if For is empty, for the latest period. It is nil if there is none.
	last := t.record.find(t.once.For)
	if t.once.For != "" {
		// The job is due if the value has no run, unless the value is a date so old that its run may have been dropped.
		due = last == nil
		if due && t.record.forgot(t.once.For) {
			return run, false, fmt.Errorf("can't tell whether %s has run for %s: key %s has the last %d values, and none up to %s",
				t.name, t.once.For, t.key, maxOnceValues, t.record.Forgotten)
		}
	} else {
		periods := t.once.calendar()
		if now := t.once.Now(); last != nil && periods.isInFuture(last, now) {
			return run, false, fmt.Errorf("key %s has a run in the future: %s started it at %s, and here it is %s. Correct the wrong clock; if it was that machine's, delete the key",
				t.key, last.Holder, last.Started.Format(time.RFC3339), now.UTC().Format(time.RFC3339))
		}
		run.Period, due = periods.due(t.startedAt, last)
	}
	if !due {
		run = *last
	}
	return run, due, nil
}

// read loads the job's record from its key. A missing key counts as an empty record.
func (t *OnceTurn) read(ctx context.Context) error {
	k, err := t.c.Get(ctx, t.key)
	switch {
	case errors.Is(err, ErrNotFound):
		t.record, t.version, t.size = onceRecord{}, 0, 0
		t.shared().Stored = nil
		return nil
	case err != nil:
		return err
	// The key belongs to another lease.
	case k.Lease != "" && k.Lease != t.name:
		return fmt.Errorf("%s can't record its runs in %s: %w (%s)", t.name, t.key, ErrWrongLease, k.Lease)
	}
	if t.record, err = parseOnceRecord(k.Value); err != nil {
		return fmt.Errorf("key %s is no record of runs, so delete it or give the job another name: %w", t.key, err)
	}
	t.version, t.size = k.Version, len(k.Value)
	t.shared().Stored = k.Value // the record as it is stored, undecoded
	return nil
}

// Begin repeats Check under the job's lease l, which must take all slots. If the job is due, Begin writes
// the attempt to the job's record. Then run the job, and call [OnceTurn.Record] if it succeeds.
func (t *OnceTurn) Begin(ctx context.Context, l *Lease) (run OnceRun, due bool, err error) {
	if l.Name() != t.name || l.grant.Take < l.grant.Slots {
		return run, false, fmt.Errorf("run %s once: %w", t.name, invalid("", "the job must hold its lease alone, with all slots"))
	}
	run, due, err = t.Check(ctx)
	if err != nil || !due {
		return run, false, err
	}
	run.Holder = cmp.Or(t.shared().Holder, l.Holder()) // 'fencepost lock' may set another label
	run.Token = l.Token()
	run.State = onceTrying // does not count as a run yet
	if t.once.AtMostOnce {
		run.State = onceStarted // counts as a run even if it fails
	}
	// putAttempt may make several writes, which can't share an idempotency key.
	err = t.putAttempt(withoutIdempotencyKey(ctx), run, l.Guard(Held))
	switch {
	case err != nil && t.once.AtMostOnce && errors.Is(err, ErrUnknown):
		return run, false, fmt.Errorf("the run may count as started, and then no machine makes it: %w", err)
	case err != nil:
		return run, false, fmt.Errorf("a run could not be recorded: %w", err)
	}
	t.run, t.lease = run, l
	t.shared().Rewrite = t.rewrite // lets 'fencepost lock' write this run again with more details
	return run, true, nil
}
