//go:build unix

package lock

import (
	"context"
	"log/slog"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/lastruns"
	"fencepost/internal/rundetails"
)

const (
	// The other machines probably have our --wait. If that is below shortWait, they might skip
	// the job because we hold its lease: older versions and the libraries ignore the noteMark.
	// So they get a headStart.
	shortWait = 10 * time.Second
	headStart = 5 * time.Second
)

// The reasons for a failed start, as 'fencepost jobs' shows them. The error itself is not stored: it may be long or private.
const (
	reasonNotFound      = "not found"
	reasonNotExecutable = "not executable"
	reasonFence         = "fence failed"
)

// reasonOf returns the reason for an error of cannotRun.
func reasonOf(err error) string {
	if exit.Code(err) == ExitNotFound {
		return reasonNotFound
	}
	return reasonNotExecutable
}

// A failedStart records that a once-per job was due, and could not start. Its methods report no
// error, because lock ends with the reason for the failed start whatever happens here.
type failedStart struct {
	client *client.Client
	lease  string
	claim  Claim
	turn   *client.OnceTurn
	limits noteLimits
}

// newFailedStart reads the clock, which decides the period.
func (k *lock) newFailedStart(c *client.Client) (*failedStart, error) {
	once := k.Once
	once.AtMostOnce = false // the attempt must not use up the period
	turn, err := c.NewOnceTurn(k.Name, once)
	if err != nil {
		return nil, err
	}
	rundetails.Of(turn).Holder = k.Holder // without the noteMark
	f := &failedStart{client: c, lease: k.Name, claim: k.Claim, turn: turn, limits: k.limits}
	if !k.WaitGiven {
		f.claim.Wait = turn.Patience()
	}
	return f, nil
}

// recordFailedLookup records that the job's program is missing, or can't be executed.
func (k *lock) recordFailedLookup(ctx context.Context, reason string) {
	c, err := k.Connect(client.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		return
	}
	defer c.Close()
	k.failedStart, err = k.newFailedStart(c)
	if err != nil {
		return
	}
	defer k.notify()()
	k.recordFailedStart(ctx, nil, reason)
}

// recordFailedStart does nothing unless the job runs once. l is nil if we don't hold the lease. A signal ends it.
func (k *lock) recordFailedStart(ctx context.Context, l *client.Lease, reason string) {
	if k.failedStart == nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	k.untilSignal(cancel, func() {
		if l == nil {
			k.failedStart.acquireAndRecord(ctx, reason)
		} else {
			k.failedStart.record(ctx, l, reason)
		}
	})
}

// acquireAndRecord takes the lease only if that is free, and only for a moment.
func (f *failedStart) acquireAndRecord(ctx context.Context, reason string) {
	if !f.shouldRecord(ctx) {
		return
	}
	if f.claim.Wait < shortWait {
		select {
		case <-time.After(headStart):
		case <-ctx.Done():
			return
		}
		if !f.shouldRecord(ctx) {
			return
		}
	}
	brief := Claim{Holder: marked(f.claim.Holder), TTL: f.limits.ttl, Slots: f.claim.Slots, Take: f.claim.Take}
	acquiring, cancel := context.WithTimeout(ctx, f.limits.step)
	defer cancel()
	l, err := f.client.Acquire(acquiring, f.lease, brief.Options()...)
	if err != nil {
		return
	}
	f.record(ctx, l, reason)
	releasing, cancel := context.WithTimeout(context.Background(), f.limits.release)
	defer cancel()
	_ = l.Release(releasing) // or it expires
}

func (f *failedStart) record(ctx context.Context, l *client.Lease, reason string) {
	ctx, cancel := context.WithTimeout(ctx, f.limits.step)
	defer cancel()
	if !f.shouldRecord(ctx) {
		return
	}
	rundetails.Of(f.turn).Details = rundetails.Details{NotStarted: reason}
	_, _, _ = f.turn.Begin(ctx, l)
}

// shouldRecord reads the job's record. It reports whether the job is due, and our failed start would not hide a more
// informative run.
func (f *failedStart) shouldRecord(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, f.limits.step)
	defer cancel()
	ours, due, err := f.turn.Check(ctx)
	if err != nil || !due {
		return false
	}
	stored, ok := lastruns.Judge(rundetails.Of(f.turn).Stored, nil)
	ours.Holder = f.claim.Holder
	return !ok || !hides(ours, stored)
}

// hides reports whether recording our failed start would hide the last run of a record. Only an attempt is ever replaced.
func hides(ours client.OnceRun, stored lastruns.Verdict) bool {
	last := stored.Last
	switch {
	case last.State != "trying":
		return false
	case last.Started.After(ours.Started):
		return true
	case stored.Details.NotStarted != "", last.Period.Before(ours.Period), !sameValue(last.Value, ours.Value):
		return false
	case stored.Details.Ended.IsZero(): // it may yet record its success, but not after we have had the lease
		return true
	}
	return machineOf(last.Holder) != machineOf(ours.Holder)
}

// sameValue compares as [client.Once.For] says.
func sameValue(a, b string) bool {
	first, errA := time.Parse(time.RFC3339, a)
	second, errB := time.Parse(time.RFC3339, b)
	return a == b || errA == nil && errB == nil && first.Equal(second)
}

// machineOf drops the process id from a holder of the default form, user@host/pid.
func machineOf(holder string) string {
	if machine, ok := strings.CutSuffix(strings.TrimRight(holder, "0123456789"), "/"); ok && strings.Contains(machine, "@") {
		return machine
	}
	return holder
}
