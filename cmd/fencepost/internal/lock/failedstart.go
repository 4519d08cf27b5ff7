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

// This file handles a job that runs once and is due, but whose command can't start: the program is missing or not
// executable, or the database could not be fenced. lock stores this failed start in the job's record, so that
// 'fencepost jobs' shows it. Writing the record needs the lease, so lock may acquire the lease briefly for that
// alone.

const (
	// While we hold the lease only to record a failed start, a healthy machine may find the lease held, and skip the
	// job. The shorter that machine's --wait, the likelier that is, and it probably uses the same --wait as we do. So
	// if our wait is below shortWait, we sleep for headStart before we acquire, to let that machine go first.
	//
	// We also add a suffix to our holder label (failedStartSuffix), which tells other locks to retry. That alone is not
	// enough, because older versions of lock and the client libraries ignore the suffix.
	shortWait = 10 * time.Second
	headStart = 5 * time.Second
)

// The reasons for a failed start, as 'fencepost jobs' shows them. The error itself is not stored: it may be long or private.
const (
	reasonNotFound      = "not found"
	reasonNotExecutable = "not executable"
	reasonFence         = "fence failed"
)

// failedStartReason returns the reason to store for an error from finding or starting the program. err must already
// carry its exit code, ExitNotFound or ExitNotExecutable.
func failedStartReason(err error) string {
	if exit.Code(err) == ExitNotFound {
		return reasonNotFound
	}
	return reasonNotExecutable
}

// A failedStart records that a job that runs once was due, but could not start. Its methods return no error, because
// lock exits with the cause of the failed start whatever happens here.
type failedStart struct {
	client *client.Client
	lease  string           // the lease's name
	claim  Claim            // the parameters with which the job itself would acquire the lease
	turn   *client.OnceTurn // reads and writes the job's record
	limits noteLimits       // a few seconds each: the timeout of each step and of the release, and our lease's TTL
}

// newFailedStart prepares for recording a failed start. The time of this call decides which period that start belongs
// to.
func (k *lock) newFailedStart(c *client.Client) (*failedStart, error) {
	once := k.Once
	once.AtMostOnce = false // the attempt must not use up the period
	turn, err := c.NewOnceTurn(k.Name, once)
	if err != nil {
		return nil, err
	}
	rundetails.Of(turn).Holder = k.Holder // the record gets the holder label without the suffix
	f := &failedStart{client: c, lease: k.Name, claim: k.Claim, turn: turn, limits: k.limits}
	if !k.WaitGiven {
		f.claim.Wait = turn.Patience() // the default wait: one period, or a day for a job that runs once per value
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
	stopCatching := k.catchForwardedSignals()
	defer stopCatching()
	var noLease *client.Lease
	k.recordFailedStart(ctx, noLease, reason)
}

// recordFailedStart stores the failed start in the job's record. It does nothing unless the job runs once. l is nil
// if we don't hold the lease. A signal that asks lock to exit interrupts it.
func (k *lock) recordFailedStart(ctx context.Context, l *client.Lease, reason string) {
	if k.failedStart == nil {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	k.runInterruptibly(cancel, func() {
		if l == nil {
			k.failedStart.acquireAndRecord(ctx, reason)
		} else {
			k.failedStart.record(ctx, l, reason)
		}
	})
}

// acquireAndRecord acquires the lease, records the failed start, and releases the lease. It gives up if the lease is
// not free.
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
	brief := Claim{Holder: withFailedStartSuffix(f.claim.Holder), TTL: f.limits.ttl, Slots: f.claim.Slots, Take: f.claim.Take}
	acquiring, cancel := context.WithTimeout(ctx, f.limits.step)
	defer cancel()
	l, err := f.client.Acquire(acquiring, f.lease, brief.Options()...)
	if err != nil {
		return
	}
	f.record(ctx, l, reason)
	releasing, cancel := context.WithTimeout(context.Background(), f.limits.release)
	defer cancel()
	_ = l.Release(releasing) // if this fails, the lease soon expires
}

// record writes the failed start under the lease l, as an attempt that has begun and never succeeds.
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
	// Parse the record that Check has just read. The lease's state is not needed for that.
	stored, hasRecord := lastruns.Judge(rundetails.Of(f.turn).Stored, nil)
	ours.Holder = f.claim.Holder
	return !hasRecord || !wouldHide(ours, stored)
}

// wouldHide reports whether recording our failed start (ours) would overwrite a run that should be kept. stored is the
// parsed record, and stored.Last is its last run. An attempt is a run in the state "trying": it has begun, and has
// recorded no success.
func wouldHide(ours client.OnceRun, stored lastruns.Verdict) bool {
	last := stored.Last
	switch {
	case last.State != "trying": // our write replaces only an attempt, so it hides no other run
		return false
	case last.Started.After(ours.Started): // the stored attempt is newer than ours
		return true
	// The stored attempt may be replaced if it is a failed start too, or is for an earlier period, or for another
	// value.
	case stored.Details.NotStarted != "", last.Period.Before(ours.Period), !sameValue(last.Value, ours.Value):
		return false
	// The stored attempt has no end time, so it may still be trying to record its success. The cluster would refuse
	// that write once we have acquired the lease.
	case stored.Details.Ended.IsZero():
		return true
	}
	// The stored attempt ran and failed. Keep it if it ran on another machine than ours.
	return machineOf(last.Holder) != machineOf(ours.Holder)
}

// sameValue reports whether two values of [client.Once.For] mean the same run. RFC 3339 times are compared as
// instants, whatever their zones.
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
