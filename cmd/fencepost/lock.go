package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"fencepost/client"
	"fencepost/httpapi/wire"
)

const (
	exitNotAcquired   = 75  // as EX_TEMPFAIL: another time it may go well
	exitLost          = 76  // the command was stopped, or had ended too late
	exitNotRecorded   = 77  // the command has succeeded, and may be repeated all the same
	exitNotExecutable = 126 // these three as shells have them
	exitNotFound      = 127
	exitSignal        = 128
)

const (
	defaultKillAfter = 3 * time.Second
	// lossParts: so long before the lease is lost, as a part of the TTL, the
	// command is asked to end. A third of the TTL goes by before the first
	// renewal, and a tenth is the margin after the loss; what is left in between,
	// more than a third, is for repeating renewals that fail.
	lossParts = 5
	// releaseBound is how long a release may take after the command has ended;
	// lostReleaseBound likewise when the lease could not be renewed either.
	releaseBound     = 5 * time.Second
	lostReleaseBound = time.Second
)

// A lock is one run of the command of that name.
type lock struct {
	env        *environment
	name, path string // path: of the program
	argv, own  []string
	claim
	killAfter, ask time.Duration
	signals        chan os.Signal
	conflictCode   int
	waitGiven      bool
	once           onceFlags
	period         string // that the command runs once for
}

func newLockCommand(env *environment) *cobra.Command {
	k := &lock{env: env, claim: claim{ttl: defaultTTL, wait: time.Minute}, killAfter: defaultKillAfter, conflictCode: exitNotAcquired}
	c := &cobra.Command{
		Use: "lock NAME [flags] -- CMD ARGS...", SuggestFor: []string{"elect", "election", "run", "exec"},
		Short: "Run a command while holding a lease",
		Long:  lockHelp,
		Args: func(cmd *cobra.Command, args []string) error {
			if cmd.ArgsLenAtDash() != 1 || len(args) < 2 {
				return errors.New("lock takes a name, then --, then the command: fencepost lock nightly -- ./backup.sh --full")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			k.name, k.argv = args[0], args[1:]
			cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { k.own = append(k.own, variable(f.Name)) })
			k.waitGiven = cmd.Flags().Changed("wait")
			if err := k.once.check(cmd.Flags(), k.claim); err != nil {
				return usageError(err)
			}
			return k.run(cmd.Context())
		},
	}
	k.flags(c.Flags())
	durationFlag(c.Flags(), &k.killAfter, "kill-after", 0, maxSpan, "time between TERM and KILL; at most a fifth of the TTL if the lease is running out")
	c.Flags().StringVar(&k.holder, "holder", "", "who holds the lease, for others to see (default user@host/pid)")
	numberFlag(c.Flags(), &k.conflictCode, "conflict-exit-code", 0, 255, "exit code if somebody else holds the lease, and for no other failure")
	k.once.flags(c.Flags())
	return c
}

const lockHelp = `Run a command while holding a lease.

  fencepost lock nightly --wait 0s -- ./backup.sh --full "My Documents"

The arguments reach the command as they are, without a shell in between. Its environment
has FENCEPOST_LEASE, FENCEPOST_TOKEN and FENCEPOST_ENDPOINTS, and FENCEPOST_AUTH_TOKEN and
FENCEPOST_TLS_CA, _CERT and _KEY if you gave these to lock. Fencepost commands inside it
use them, so

  fencepost kv put backup/last "$(date)"

writes with the token of the lease, and is refused once somebody else has the lease. (If
the lease has several slots, add --guard held.) A --token on the command line overrides
FENCEPOST_TOKEN and FENCEPOST_LEASE. Variables that set lock's own flags, such as
FENCEPOST_TTL, are not passed on.

With --wait forever, it waits as a standby. It prints who has the lease, and when it got the
lease itself. While no node can be reached, it keeps trying for as long as --wait and
--timeout say.

` + onceHelp + `

` + jobHelp + `

Exit codes:

  75        the command was not started: the lease is held (see --conflict-exit-code),
            or the cluster is unavailable or refuses
  76        the lease was lost, and the command stopped
  77        the command exited with 0, but its run may not be recorded, and may be repeated
  2         the command line is wrong
  126, 127  the command can't be executed, or was not found
  128+n     signal n ended the command
  others    the exit code of the command`

func (k *lock) run(ctx context.Context) error {
	var err error
	// A "." in PATH counts, as it does for the shell.
	if k.path, err = exec.LookPath(k.argv[0]); err != nil && !errors.Is(err, exec.ErrDot) {
		return cannotRun(err) // before a lease is taken for nothing
	}
	if k.holder == "" {
		k.holder = fmt.Sprintf("%s/%d", defaultHolder(), os.Getpid())
	}
	k.ask = min(k.killAfter, k.ttl/lossParts)
	// A standby may start before its cluster does.
	c, err := k.env.client(client.WithConnectTimeout(client.Forever))
	if err != nil {
		return err
	}
	defer c.Close()
	if k.once.wanted() {
		return k.runOnce(ctx, c)
	}
	defer k.notify()()
	l, err := k.acquire(ctx, c)
	if err != nil {
		return err
	}
	return k.hold(l, nil)
}

// acquire waits for the lease, or for a signal to end.
func (k *lock) acquire(ctx context.Context, c *client.Client) (*client.Lease, error) {
	bounded, cancel := waitBound(ctx, k.wait, k.env.timeout)
	defer cancel()
	var l *client.Lease
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		l, err = c.Acquire(bounded, k.name, k.options()...)
	}()
	var ended os.Signal
	began, told := time.Now(), k.env.tellWaiting(bounded, c, k.name, k.wait)
	for {
		select {
		case s := <-k.signals:
			switch s {
			case syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT:
				ended = s
				cancel()
			}
			continue
		case <-done:
		}
		break
	}
	if ended == nil && ctx.Err() == nil {
		if told() && err == nil {
			k.env.say("got lease %s with token %d after %s", k.name, l.Token(), time.Since(began).Round(time.Second))
		}
		if errors.Is(err, client.ErrHeld) {
			return nil, &statusError{k.conflictCode, notAcquired(err)}
		}
		return l, notAcquired(err)
	}
	told()
	if l != nil {
		k.release(l, releaseBound)
	}
	if ended == nil {
		return nil, &statusError{exitNotAcquired, fmt.Errorf("lease %s not acquired: %w", k.name, context.Cause(ctx))}
	}
	return nil, &statusError{exitNotAcquired, fmt.Errorf("lease %s not acquired: %s while waiting for it", k.name, ended)}
}

func notAcquired(err error) error {
	var refused *client.Error
	switch {
	case err == nil:
		return nil
	case errors.As(err, &refused) && refused.Code == wire.CodeInvalidRequest:
		return usageError(err)
	case errors.Is(err, client.ErrUnknown):
		// Not wrapped: nobody needs to find out, the client gives back what it got.
		return &statusError{exitNotAcquired, fmt.Errorf("not acquired: %v", err)}
	}
	return &statusError{exitNotAcquired, fmt.Errorf("not acquired: %w", err)}
}

// hold runs the command under the lease, and releases it when nothing of the
// command is left. Before that it calls record, unless that is nil, if the
// command has exited with 0 and was not stopped for the loss of the lease.
func (k *lock) hold(l *client.Lease, record func() error) error {
	if err := l.Err(); err != nil { // we were stopped for a while
		return &statusError{exitNotAcquired, fmt.Errorf("the command was not started: %w", err)}
	}
	g, err := startGroup(k.path, k.argv, k.environ(l))
	if err != nil {
		k.release(l, releaseBound)
		return cannotRun(err)
	}
	h := &holding{lease: l, group: g, signals: k.signals, killAfter: k.killAfter, ask: k.ask, say: k.env.say}
	status, lost := h.run()
	left := h.finish(status.Exited() && lost == nil)
	g.terminal.takeBack(status)
	result := exitOf(status)
	recording := record != nil && result == nil && lost == nil
	if lost == nil {
		lost = h.lostNow()
	}
	if recording {
		result = record()
	}
	switch {
	case left != nil:
		k.env.say("lease %s is not released: %v", k.name, left)
	case lost != nil:
		k.release(l, lostReleaseBound)
	default:
		k.release(l, releaseBound)
	}
	// A record that the cluster takes shows that nobody else has had the lease.
	if lost != nil && (!recording || k.once.AtMostOnce) {
		return &statusError{exitLost, lost}
	}
	dieOfInterrupt(status)
	return result
}

func (k *lock) release(l *client.Lease, bound time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), bound)
	defer cancel()
	if err := l.Release(ctx); err != nil {
		k.env.say("could not release lease %s, so it expires within %s: %v", k.name, l.TTL(), err)
	}
}

// environ is what the command finds in its environment. The flags of this lock are
// not meant for a fencepost that the command runs.
func (k *lock) environ(l *client.Lease) []string {
	drop := append([]string{"FENCEPOST_LEASE", "FENCEPOST_TOKEN", "FENCEPOST_PERIOD", "FENCEPOST_ENDPOINTS", "FENCEPOST_AUTH_TOKEN", "FENCEPOST_TLS_CA", "FENCEPOST_TLS_CERT", "FENCEPOST_TLS_KEY"}, k.own...)
	var out []string
next:
	for _, e := range os.Environ() {
		for _, d := range drop {
			if strings.HasPrefix(e, d+"=") {
				continue next
			}
		}
		out = append(out, e)
	}
	if k.env.authToken != "" {
		out = append(out, "FENCEPOST_AUTH_TOKEN="+k.env.authToken)
	}
	if k.period != "" {
		out = append(out, "FENCEPOST_PERIOD="+k.period)
	}
	out = append(out, k.env.tls.variables()...)
	return append(out,
		"FENCEPOST_LEASE="+k.name,
		"FENCEPOST_TOKEN="+strconv.FormatUint(l.Token(), 10),
		"FENCEPOST_ENDPOINTS="+strings.Join(k.env.endpoints, ","))
}

// A statusError is an exit code of its own. Without an error there is nothing to
// say.
type statusError struct {
	code int
	err  error
}

func (e *statusError) Error() string {
	if e.err == nil {
		return "exit status " + strconv.Itoa(e.code)
	}
	return e.err.Error()
}

func (e *statusError) Unwrap() error { return e.err }

func exitOf(s syscall.WaitStatus) error {
	switch {
	case s.Signaled():
		return &statusError{code: exitSignal + int(s.Signal())}
	case s.ExitStatus() != 0:
		return &statusError{code: s.ExitStatus()}
	}
	return nil
}

func cannotRun(err error) error {
	if errors.Is(err, exec.ErrNotFound) || errors.Is(err, fs.ErrNotExist) {
		return &statusError{exitNotFound, err}
	}
	return &statusError{exitNotExecutable, err}
}
