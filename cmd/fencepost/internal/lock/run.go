//go:build unix

package lock

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/internal/rundetails"
)

// This file has lock's main sequence: find the program, acquire the lease, run the command, and release the lease.

const (
	// releaseTimeout limits how long lock tries to release its lease.
	releaseTimeout = 5 * time.Second
	// lostReleaseTimeout replaces releaseTimeout if the lease was lost or could not be renewed.
	lostReleaseTimeout = time.Second
)

// A lock is the state of one call of Run.
type lock struct {
	Config
	path    string         // the program's path, as found through PATH
	signals chan os.Signal // the signals that lock receives; set by catchForwardedSignals
	renewed chan struct{}  // tells the watcher of each renewal; its buffer holds one value

	// These fields are only for a job that runs once.
	periodOrValue string           // what this run is for, as in FENCEPOST_PERIOD
	turn          *client.OnceTurn // reads and writes the job's record; nil for other jobs
	failedStart   *failedStart     // notes in the record that the command could not start
	limits        noteLimits       // the timeouts for writing notes
}

// Run acquires the lease, runs the command and releases the lease. Its error carries the exit code (see package
// exit). Call it only once in a process, because it reaps all of the process's children.
func Run(ctx context.Context, cfg Config) (err error) {
	k := &lock{Config: cfg, renewed: make(chan struct{}, 1), limits: noteLimitsOf(ctx)}
	// Like a shell, accept a program that is found through a "." in PATH.
	if k.path, err = exec.LookPath(k.Argv[0]); err != nil && !errors.Is(err, exec.ErrDot) {
		err = cannotRun(withShellHint(err, k.Argv)) // fail now, instead of after waiting for the lease
		if k.RunsOnce() {
			k.recordFailedLookup(ctx, failedStartReason(err))
		}
		return err
	}
	// There is no connect timeout, because a standby machine may start before the cluster does.
	hooks := client.WithHooks(client.Hooks{Renewed: k.reportRenewal})
	c, err := k.Connect(client.WithConnectTimeout(client.Forever), client.WithLogger(newClientLog(k.Stderr)), hooks)
	if err != nil {
		return err
	}
	defer c.Close()
	if k.RunsOnce() {
		return k.runOnce(ctx, c)
	}
	stopCatching := k.catchForwardedSignals()
	defer stopCatching()
	l, err := k.acquireFenced(ctx, c)
	if err != nil {
		return err
	}
	var noSuccessToRecord func() error
	return k.runCommand(l, noSuccessToRecord)
}

// reportRenewal tells the watcher that the lease's deadline has moved. It never blocks.
func (k *lock) reportRenewal(*client.Lease) {
	select {
	case k.renewed <- struct{}{}:
	default:
	}
}

// acquire waits for the lease, and prints a message if that takes long. A signal that asks lock to exit interrupts
// the wait.
func (k *lock) acquire(ctx context.Context, c *client.Client) (*client.Lease, error) {
	WarnIfNested(ctx, k.Stderr, c, k.Name, k.Claim)
	acquiring, cancel := context.WithCancel(ctx)
	defer cancel()
	bounded, endWait := WaitBound(acquiring, k.Wait, k.Timeout)
	defer endWait()
	var l *client.Lease
	var err error
	began := time.Now()
	stopReporting := tellWaiting(bounded, k.progress(), k.Stderr, c, k.Name, k.Wait)
	interruptedBy := k.runInterruptibly(cancel, func() {
		l, err = c.Acquire(bounded, k.Name, k.Options()...)
		if heldForFailedStart(err) {
			stopReporting()
			l, err = k.acquireAfterFailedStart(acquiring, c, err)
		}
	})
	if interruptedBy == nil && ctx.Err() == nil {
		reported := stopReporting()
		if reported && err == nil {
			say(k.progress(), "got lease %s with token %d after %s", k.Name, l.Token(), time.Since(began).Round(time.Second))
		}
		if errors.Is(err, client.ErrHeld) {
			return nil, k.conflict(err)
		}
		return l, NotStarted("not acquired", err)
	}
	// The wait was interrupted. If the lease was granted at the same moment, release it.
	stopReporting()
	if l != nil {
		k.release(l, releaseTimeout)
	}
	if interruptedBy == nil {
		return nil, exit.With(ExitNotAcquired, fmt.Errorf("lease %s not acquired: %w", k.Name, context.Cause(ctx)))
	}
	return nil, exit.With(ExitNotAcquired, fmt.Errorf("lease %s not acquired: %s while waiting for it", k.Name, interruptedBy))
}

// conflict returns lock's result when somebody else holds the lease. If ConflictCode is 0, that is not a failure, so
// Quiet suppresses the message: exit.With prints nothing for a nil error.
func (k *lock) conflict(held error) error {
	if k.Quiet && k.ConflictCode == 0 {
		return exit.With(0, nil)
	}
	return exit.With(k.ConflictCode, NotStarted("not acquired", held))
}

// progress returns the writer for messages that are neither warnings nor failures.
func (k *lock) progress() io.Writer {
	if k.Quiet {
		return io.Discard
	}
	return k.Stderr
}

// NotStarted prepares an error that keeps the command from starting: it adds prefix, and the exit code
// ExitNotAcquired. A usage error stays a usage error, and nil stays nil.
func NotStarted(prefix string, err error) error {
	switch {
	case err == nil, exit.Code(err) == exit.Usage:
		return exit.UsageError(err)
	case errors.Is(err, client.ErrUnknown):
		// Don't wrap ErrUnknown. The user need not find out the outcome, because the client releases any lease that
		// it was granted.
		return exit.With(ExitNotAcquired, fmt.Errorf("%s: %v", prefix, err))
	}
	return exit.With(ExitNotAcquired, fmt.Errorf("%s: %w", prefix, err))
}

// runCommand runs the command under the lease, and releases the lease once all processes of the job have exited.
//
// recordSuccess stores the success of a job that runs once, and is nil for other jobs. runCommand calls it before the
// release, if the command exited with 0 and was not stopped for the loss of the lease.
func (k *lock) runCommand(l *client.Lease, recordSuccess func() error) error {
	// Let our messages appear before the command's output, unless their reader is slow.
	k.Stderr.CatchUp()
	if err := l.Err(); err != nil { // lock may have been stopped for a while since the acquire
		return exit.With(ExitNotAcquired, fmt.Errorf("the command was not started: %w", err))
	}
	began := k.now()
	w := newWatcher(l, k.renewed, k.progress())
	g, err := startGroup(k.path, k.Argv, k.environ(l), w)
	if err != nil {
		err = cannotRun(err)
		k.setDetails(rundetails.Details{NotStarted: failedStartReason(err)})
		k.writeDetails()
		k.release(l, releaseTimeout)
		return err
	}
	sv := &supervisor{lease: l, group: g, send: g.signal, signals: k.signals, killAfter: k.KillAfter, termLead: min(k.KillAfter, k.TTL/TermLeadDivisor)}
	sv.messages = k.Stderr
	status, lost := sv.run()
	k.setDetails(detailsOfExit(began, k.now(), status))
	exitedByItself := status.Exited() && lost == nil
	leftoverErr := sv.stopLeftovers(exitedByItself)
	w.dismiss()
	g.terminal.takeBack(status)
	result := exitOf(status)
	recording := recordSuccess != nil && result == nil && lost == nil
	if lost == nil {
		lost = sv.leaseLoss() // the lease may have been lost without sv.run noticing
	}
	// The watcher killed the job while lock was stopped. The lease can still look valid here, if the answer to a
	// renewal was waiting when lock continued.
	if lost == nil && status.Signaled() && w.hasFired() {
		lost = fmt.Errorf("lease %s (token %d) ran out while lock was stopped, so the job got KILL", k.Name, l.Token())
	}
	if recording {
		result = recordSuccess()
	} else if lost == nil {
		k.writeDetails()
	}
	switch {
	case leftoverErr != nil:
		say(k.Stderr, "lease %s is not released: %v", k.Name, leftoverErr)
	case lost != nil:
		k.release(l, lostReleaseTimeout)
	default:
		k.release(l, releaseTimeout)
	}
	k.recheckFence()
	// The result of storing a success outweighs a lost lease, because the cluster accepts that write only if nobody
	// else has had the lease. An at-most-once job stores no success at its end.
	triedToStoreSuccess := recording && !k.Once.AtMostOnce
	if lost != nil && !triedToStoreSuccess {
		return exit.With(ExitLost, lost)
	}
	if k.RunsOnce() {
		k.reportFailure(status)
	}
	k.passInterruptToShell(status)
	return result
}

func (k *lock) release(l *client.Lease, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := l.Release(ctx); err != nil {
		say(k.Stderr, "could not release lease %s, so it expires within %s: %v", k.Name, l.TTL(), err)
	}
}

// environ returns the command's environment: ours, with the lease and token added. It removes the variables that
// configured this lock, because they are not meant for a fencepost that the command runs. k.Set then adds the settings
// with which such a fencepost connects to the same cluster.
func (k *lock) environ(l *client.Lease) []string {
	drop := append([]string{"FENCEPOST_LEASE", "FENCEPOST_TOKEN", "FENCEPOST_PERIOD", "FENCEPOST_ENDPOINTS", "FENCEPOST_AUTH_TOKEN", "FENCEPOST_AUTH_TOKEN_FILE", "FENCEPOST_TLS_CA", "FENCEPOST_TLS_CERT", "FENCEPOST_TLS_KEY", outerLeasesVariable}, k.Unset...)
	if k.Fence != nil {
		drop = append(drop, "PGOPTIONS")
	}
	out := slices.DeleteFunc(os.Environ(), func(pair string) bool {
		name, _, _ := strings.Cut(pair, "=")
		return slices.Contains(drop, name)
	})
	// If this lock is itself part of another lock's job, pass on the list of those outer leases.
	if outer := enclosingLeases(); len(outer) > 0 {
		out = append(out, outerLeasesVariable+"="+strings.Join(outer, " "))
	}
	if k.Fence != nil {
		out = append(out, k.Fence.Variable(l.Token())) // PGOPTIONS, with the lease and token
	}
	if k.periodOrValue != "" {
		out = append(out, "FENCEPOST_PERIOD="+k.periodOrValue)
	}
	return append(append(out, k.Set...), "FENCEPOST_LEASE="+k.Name, "FENCEPOST_TOKEN="+strconv.FormatUint(l.Token(), 10))
}

// exitOf returns an error that makes lock exit with the command's status, or nil if the command succeeded.
func exitOf(s syscall.WaitStatus) error {
	switch {
	case s.Signaled():
		return exit.With(ExitSignal+int(s.Signal()), nil)
	case s.ExitStatus() != 0:
		return exit.With(s.ExitStatus(), nil)
	}
	return nil
}

// cannotRun adds the exit code that a shell would use to an error from finding or starting the program.
func cannotRun(err error) error {
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		return exit.With(ExitNotFound, err)
	}
	return exit.With(ExitNotExecutable, err)
}
