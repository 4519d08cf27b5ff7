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
	signals chan os.Signal // the signals that lock receives; set by notify
	renewed chan struct{}  // tells the watcher of each renewal; its buffer holds one value

	// These fields are only for a job that runs once.
	period      string           // the period or value that this run is for, as in FENCEPOST_PERIOD
	turn        *client.OnceTurn // reads and writes the job's record; nil for other jobs
	failedStart *failedStart     // notes in the record that the command could not start
	limits      noteLimits       // the timeouts for writing notes
}

// Run acquires the lease, runs the command and releases the lease. Its error carries the exit code (see package
// exit). Call it only once in a process, because it reaps all of the process's children.
func Run(ctx context.Context, cfg Config) (err error) {
	k := &lock{Config: cfg, renewed: make(chan struct{}, 1), limits: noteLimitsOf(ctx)}
	// Like a shell, accept a program that is found through a "." in PATH.
	if k.path, err = exec.LookPath(k.Argv[0]); err != nil && !errors.Is(err, exec.ErrDot) {
		err = cannotRun(withShellHint(err, k.Argv)) // fail now, instead of after waiting for the lease
		if k.RunsOnce() {
			k.recordFailedLookup(ctx, reasonOf(err)) // note the failure in the job's record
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
	defer k.notify()()                // catch signals until Run returns
	l, err := k.acquireFenced(ctx, c) // calls acquire, and fences the database if there is one
	if err != nil {
		return err
	}
	return k.hold(l, nil) // nil: there is no success to record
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
	bounded, endWait := WaitBound(acquiring, k.Wait, k.Timeout) // times out after k.Wait plus k.Timeout
	defer endWait()
	var l *client.Lease
	var err error
	// tellWaiting prints in the background why the wait takes long. stopReporting stops that, and reports whether
	// anything was printed.
	began, stopReporting := time.Now(), tellWaiting(bounded, k.progress(), k.Stderr, c, k.Name, k.Wait)
	// untilSignal runs the function. If a signal asks lock to exit meanwhile, it calls cancel, and returns the signal.
	interruptedBy := k.untilSignal(cancel, func() {
		l, err = c.Acquire(bounded, k.Name, k.Options()...)
		if heldForNote(err) { // the holder is only recording a failed start, and will soon release the lease
			stopReporting()                                // the regular wait is over
			l, err = k.acquireAfterNote(acquiring, c, err) // polls for a few seconds
		}
	})
	if interruptedBy == nil && ctx.Err() == nil {
		if stopReporting() && err == nil {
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

// hold runs the command under the lease, and releases the lease once all processes of the job have exited.
//
// record stores the success of a job that runs once, and is nil for other jobs. hold calls it before the release, if
// the command exited with 0 and was not stopped for the loss of the lease.
func (k *lock) hold(l *client.Lease, record func() error) error {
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
		// describe sets the note for the job's record, and noteDetails writes it. Both do nothing unless the job runs
		// once.
		k.describe(rundetails.Details{NotStarted: reasonOf(err)})
		k.noteDetails()
		k.release(l, releaseTimeout)
		return err
	}
	// A holding supervises the running job. If renewals fail, it sends TERM shortly before the lease's deadline (by
	// termLead), and KILL at the deadline.
	h := &holding{lease: l, group: g, send: g.signal, signals: k.signals, killAfter: k.KillAfter, termLead: min(k.KillAfter, k.TTL/LossParts)}
	h.messages = k.Stderr
	status, lost := h.run() // returns when the command exits; lost is set if h stopped it because of the lease
	k.describe(detailsOfExit(began, k.now(), status))
	// Stop the processes that the command left behind. If the command exited of its own accord, they first get a moment
	// to exit too.
	leftoverErr := h.finish(status.Exited() && lost == nil)
	w.dismiss()                 // the watcher is no longer needed
	g.terminal.takeBack(status) // move lock back to the terminal's foreground
	result := exitOf(status)
	recording := record != nil && result == nil && lost == nil
	if lost == nil {
		lost = h.leaseLoss() // the lease may have been lost without h.run noticing
	}
	// The watcher killed the job while lock was stopped. The lease can still look valid here, if the answer to a
	// renewal was waiting when lock continued.
	if lost == nil && status.Signaled() && w.hasFired() {
		lost = fmt.Errorf("lease %s (token %d) ran out while lock was stopped, so the job got KILL", k.Name, l.Token())
	}
	if recording {
		result = record()
	} else if lost == nil {
		k.noteDetails()
	}
	switch {
	case leftoverErr != nil:
		say(k.Stderr, "lease %s is not released: %v", k.Name, leftoverErr)
	case lost != nil:
		k.release(l, lostReleaseTimeout)
	default:
		k.release(l, releaseTimeout)
	}
	k.recheckFence() // warns if the job has removed the database's protection
	// A lost lease gives ExitLost, with one exception. If record has tried to store a success, its result decides,
	// because the cluster accepts that write only if nobody else has had the lease. The exception doesn't apply to an
	// at-most-once job, which stores no success at its end.
	if lost != nil && (!recording || k.Once.AtMostOnce) {
		return exit.With(ExitLost, lost)
	}
	if k.RunsOnce() {
		k.reportFailure(status)
	}
	k.dieOfInterrupt(status) // if Ctrl-C killed the command, lock may die of INT too, so that a calling shell aborts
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
	if k.period != "" {
		out = append(out, "FENCEPOST_PERIOD="+k.period)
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
