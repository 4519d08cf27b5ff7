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

const (
	// releaseTimeout limits how long lock tries to release its lease.
	releaseTimeout = 5 * time.Second
	// lostReleaseTimeout replaces releaseTimeout if the lease was lost or could not be renewed.
	lostReleaseTimeout = time.Second
)

// A lock is one run of a command.
type lock struct {
	Config
	path    string // of the program
	signals chan os.Signal
	renewed chan struct{} // for the watcher; it has room for one

	// These are only for a command that runs once.
	period      string           // that it runs for
	turn        *client.OnceTurn // of its run
	failedStart *failedStart
	limits      noteLimits
}

// Run acquires the lease, runs the command and releases the lease. Its error has the exit code
// (see package exit). It may be used once in a process: all children are reaped.
func Run(ctx context.Context, cfg Config) (err error) {
	k := &lock{Config: cfg, renewed: make(chan struct{}, 1), limits: noteLimitsOf(ctx)}
	// A "." in PATH counts, as it does for the shell.
	if k.path, err = exec.LookPath(k.Argv[0]); err != nil && !errors.Is(err, exec.ErrDot) {
		err = cannotRun(withShellHint(err, k.Argv)) // before we wait for the lease in vain
		if k.RunsOnce() {
			k.recordFailedLookup(ctx, reasonOf(err))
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
	defer k.notify()()
	l, err := k.acquireFenced(ctx, c)
	if err != nil {
		return err
	}
	return k.hold(l, nil)
}

// reportRenewal tells the watcher that the lease's deadline has moved. It never blocks.
func (k *lock) reportRenewal(*client.Lease) {
	select {
	case k.renewed <- struct{}{}:
	default:
	}
}

// acquire waits for the lease, or for a signal to end.
func (k *lock) acquire(ctx context.Context, c *client.Client) (*client.Lease, error) {
	WarnIfNested(ctx, k.Stderr, c, k.Name, k.Claim)
	acquiring, cancel := context.WithCancel(ctx)
	defer cancel()
	bounded, endWait := WaitBound(acquiring, k.Wait, k.Timeout)
	defer endWait()
	var l *client.Lease
	var err error
	// tellWaiting prints in the background why the wait takes long. stopReporting stops that, and reports whether
	// anything was printed.
	began, stopReporting := time.Now(), tellWaiting(bounded, k.progress(), k.Stderr, c, k.Name, k.Wait)
	// untilSignal runs the function. If a signal asks lock to exit meanwhile, it calls cancel, and returns the signal.
	interruptedBy := k.untilSignal(cancel, func() {
		l, err = c.Acquire(bounded, k.Name, k.Options()...)
		if heldForNote(err) {
			stopReporting() // the regular wait is over
			l, err = k.acquireAfterNote(acquiring, c, err)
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

// conflict is the result if somebody else holds the lease. With exit code 0, that is no failure.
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

// NotStarted gives an error that keeps the command from starting its exit code, and a prefix.
func NotStarted(prefix string, err error) error {
	switch {
	case err == nil, exit.Code(err) == exit.Usage:
		return exit.UsageError(err)
	case errors.Is(err, client.ErrUnknown):
		// Not wrapped: nobody needs to find out, the client gives back what it got.
		return exit.With(ExitNotAcquired, fmt.Errorf("%s: %v", prefix, err))
	}
	return exit.With(ExitNotAcquired, fmt.Errorf("%s: %w", prefix, err))
}

// hold runs the command under the lease, and releases it when nothing of the
// command is left. Before that it calls record, unless that is nil, if the
// command has exited with 0 and was not stopped for the loss of the lease.
func (k *lock) hold(l *client.Lease, record func() error) error {
	// Our messages come before the command's output, unless their reader is slow.
	k.Stderr.CatchUp()
	if err := l.Err(); err != nil { // we were stopped for a while
		return exit.With(ExitNotAcquired, fmt.Errorf("the command was not started: %w", err))
	}
	began := k.now()
	w := newWatcher(l, k.renewed, k.progress())
	g, err := startGroup(k.path, k.Argv, k.environ(l), w)
	if err != nil {
		err = cannotRun(err)
		k.describe(rundetails.Details{NotStarted: reasonOf(err)})
		k.noteDetails()
		k.release(l, releaseTimeout)
		return err
	}
	// A holding supervises the running job. If renewals fail, it sends TERM shortly before the lease's deadline (by
	// termLead), and KILL at the deadline.
	h := &holding{lease: l, group: g, send: g.signal, signals: k.signals, killAfter: k.KillAfter, termLead: min(k.KillAfter, k.TTL/LossParts)}
	h.messages = k.Stderr
	status, lost := h.run()
	k.describe(detailsOfExit(began, k.now(), status))
	// Stop the processes that the command left behind. If the command exited of its own accord, they first get a moment
	// to exit too.
	leftoverErr := h.finish(status.Exited() && lost == nil)
	w.dismiss()
	g.terminal.takeBack(status)
	result := exitOf(status)
	recording := record != nil && result == nil && lost == nil
	if lost == nil {
		lost = h.leaseLoss() // the lease may have been lost without h.run noticing
	}
	if lost == nil && status.Signaled() && w.hasFired() { // the answer to a renewal was waiting for us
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
	k.recheckFence()
	// A record that the cluster takes shows that nobody else has had the lease.
	if lost != nil && (!recording || k.Once.AtMostOnce) {
		return exit.With(ExitLost, lost)
	}
	if k.RunsOnce() {
		k.reportFailure(status)
	}
	k.dieOfInterrupt(status)
	return result
}

func (k *lock) release(l *client.Lease, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	if err := l.Release(ctx); err != nil {
		say(k.Stderr, "could not release lease %s, so it expires within %s: %v", k.Name, l.TTL(), err)
	}
}

// environ is what the command finds in its environment. The flags of this lock are
// not meant for a fencepost that the command runs.
func (k *lock) environ(l *client.Lease) []string {
	drop := append([]string{"FENCEPOST_LEASE", "FENCEPOST_TOKEN", "FENCEPOST_PERIOD", "FENCEPOST_ENDPOINTS", "FENCEPOST_AUTH_TOKEN", "FENCEPOST_AUTH_TOKEN_FILE", "FENCEPOST_TLS_CA", "FENCEPOST_TLS_CERT", "FENCEPOST_TLS_KEY", outerLeasesVariable}, k.Unset...)
	if k.Fence != nil {
		drop = append(drop, "PGOPTIONS")
	}
	out := slices.DeleteFunc(os.Environ(), func(pair string) bool {
		name, _, _ := strings.Cut(pair, "=")
		return slices.Contains(drop, name)
	})
	if outer := enclosingLeases(); len(outer) > 0 {
		out = append(out, outerLeasesVariable+"="+strings.Join(outer, " "))
	}
	if k.Fence != nil {
		out = append(out, k.Fence.Variable(l.Token()))
	}
	if k.period != "" {
		out = append(out, "FENCEPOST_PERIOD="+k.period)
	}
	return append(append(out, k.Set...), "FENCEPOST_LEASE="+k.Name, "FENCEPOST_TOKEN="+strconv.FormatUint(l.Token(), 10))
}

func exitOf(s syscall.WaitStatus) error {
	switch {
	case s.Signaled():
		return exit.With(ExitSignal+int(s.Signal()), nil)
	case s.ExitStatus() != 0:
		return exit.With(s.ExitStatus(), nil)
	}
	return nil
}

func cannotRun(err error) error {
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		return exit.With(ExitNotFound, err)
	}
	return exit.With(ExitNotExecutable, err)
}
