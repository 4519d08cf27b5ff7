package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"
	_ "time/tzdata" // for --once-zone: containers often have no zone files

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/lock"
	"fencepost/cmd/fencepost/internal/options"
)

// This file defines the flags and the help of 'fencepost lock'. Package lock acquires the lease and supervises the
// job's command. lockfence.go has the flags for fencing a database, and lockflock.go checks the arguments.

// onceClockKey is a context key. Tests store a func() time.Time under it, to replace the wall clock by which a job that
// runs once finds its period.
type onceClockKey struct{}

func newLockCommand(env *environment) *cobra.Command {
	cfg := lock.Config{
		Claim: lock.Claim{TTL: defaultTTL, Wait: time.Minute}, KillAfter: 3 * time.Second, ConflictCode: lock.ExitNotAcquired,
		Connect: env.newClient,
	}
	var zone string      // --once-zone
	var fence fenceFlags // --fence, --fence-login and --fence-url
	c := &cobra.Command{
		Use: "lock NAME [flags] -- CMD ARGS...", SuggestFor: []string{"elect", "election", "run", "exec"},
		Short: "Run a command while holding a lease",
		Long:  lockHelp,
		Args:  checkLockArguments,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkOnce(cmd.Flags(), &cfg, zone); err != nil {
				return exit.UsageError(err)
			}
			cfg.Name, cfg.Argv = args[0], args[1:]
			cfg.Timeout = env.timeout
			// WaitGiven and TimeoutGiven tell package lock that the user chose these values. Otherwise a job that
			// runs once has its own defaults.
			cfg.WaitGiven = cmd.Flags().Changed("wait")
			cfg.TimeoutGiven = cmd.Flags().Changed("timeout")
			// This sets cfg.Fence if the job is to be fenced in a database. env.sources says where each flag's value
			// came from.
			if err := fence.apply(cmd.Flags(), env.sources, &cfg); err != nil {
				return exit.UsageError(err)
			}
			cfg.Holder = cmp.Or(cfg.Holder, fmt.Sprintf("%s/%d", defaultHolder(), os.Getpid()))
			cfg.Once.Now, _ = cmd.Context().Value(onceClockKey{}).(func() time.Time) // nil, except in tests
			// cfg.Set, below, has the environment variables that pass the endpoints and credentials on to the job's
			// command. If --auth-token-file is a pipe, that command can't read it again. So read the auth token
			// first: bearerToken then stores it in env, and it is passed on instead of the path.
			if _, err := env.bearerToken(); err != nil {
				return err
			}
			cfg.Stderr = env.stderrQueue // a slow reader of stderr can't block lock
			cfg.Set = env.connectionVariables()
			// cfg.Unset lists the variables that the job's command does not inherit: those that set lock's own flags,
			// such as FENCEPOST_TTL.
			cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { cfg.Unset = append(cfg.Unset, options.Variable(f.Name)) })
			// If this lock fences nothing, keep FENCEPOST_FENCE_URL: it is meant for a lock that runs inside the job.
			if cfg.Fence == nil {
				cfg.Unset = slices.DeleteFunc(cfg.Unset, func(name string) bool { return name == options.Variable("fence-url") })
			}
			return lock.Run(cmd.Context(), cfg)
		},
	}
	c.SetFlagErrorFunc(explainFlockFlag)
	f := c.Flags()
	addClaimFlags(f, &cfg.Claim)
	options.Duration(f, &cfg.KillAfter, "kill-after", 0, options.MaxSpan, "time between TERM and KILL; at most a fifth of the TTL if the lease is running out")
	f.StringVar(&cfg.Holder, "holder", "", "who holds the lease, for others to see (default user@host/pid)")
	options.Number(f, &cfg.ConflictCode, "conflict-exit-code", 0, 255, "exit code if somebody else holds the lease, and for no other failure")
	options.Declare(f, "conflict-exit-code", options.SafetyCheck)
	options.Duration(f, &cfg.Once.Per, "once-per", time.Second, options.MaxSpan, "run once in each period of this length; days begin at midnight, and weeks on Monday; 30 days can skip a month, so use --once-for for months")
	options.HintOnRefusal(f, "once-per", `A period of 30 days can skip a month, so give a monthly job --once-for "$(date +%Y-%m)"`)
	options.Declare(f, "once-per", options.SafetyCheck)
	f.StringVar(&zone, "once-zone", "", "time zone of the periods, such as Europe/Berlin: give your scheduler's (default UTC)")
	options.Declare(f, "once-zone", options.SafetyCheck)
	f.StringVar(&cfg.Once.For, "once-for", "", "run once for this value, such as the scheduled time or the month (at most 128 bytes)")
	options.Declare(f, "once-for", options.SafetyCheck)
	f.StringVar(&cfg.Once.Name, "once-name", "", "name of the job, if several share the lease: each name has its own record of runs")
	options.Declare(f, "once-name", options.SafetyCheck, options.HandlesEmpty)
	f.BoolVar(&cfg.Once.AtMostOnce, "at-most-once", false, "record the run before it starts, so that a failed one is not repeated")
	options.Declare(f, "at-most-once", options.SafetyCheck)
	f.BoolVar(&cfg.Quiet, "quiet", false, "print only warnings and failures: nothing about a wait, or about a skip that exits with 0")
	fence.add(f)
	notOnWindows(c, "stop the command when the lease is lost")
	warnOutsideLinux(c, "the command outlives a fencepost that is killed, and processes that leave its group are not stopped: write with the token")
	return options.DeclareCommand(c, options.LeaseArgument, options.NoJSON, options.QueuesMessages)
}

const lockHelp = `Run a command while holding a lease.

  fencepost lock nightly --wait 0s -- ./backup.sh --full "My Documents"

The arguments reach the command as they are, without a shell in between. Its environment
has FENCEPOST_LEASE, FENCEPOST_TOKEN and FENCEPOST_ENDPOINTS, and FENCEPOST_AUTH_TOKEN or
FENCEPOST_AUTH_TOKEN_FILE, and FENCEPOST_TLS_CA, _CERT and _KEY, if you gave these to lock.
Fencepost commands inside it use them, so

  fencepost kv put backup/last "$(date)"

writes with the token of the lease, and is refused once somebody else has the lease. (If
the lease has several slots, add --guard held.) A --token on the command line overrides
FENCEPOST_TOKEN and FENCEPOST_LEASE. Variables that set lock's own flags, such as
FENCEPOST_TTL, are not passed on.

With --wait forever, it waits as a standby. It prints who has the lease, and when it got the
lease itself. While no node can be reached, it keeps trying for as long as --wait and
--timeout say, and prints the cause. A lock inside a job that holds the same lease warns,
and waits until that job has ended.

` + onceHelp + `

` + fenceHelp + `

` + jobHelp + `

Exit codes:

  75        the command was not started: the lease is held (see --conflict-exit-code),
            or the cluster or the fenced database is unavailable or refuses
  76        the lease was lost, and the command stopped
  77        the command exited with 0, but its run may not be recorded, and may be repeated
  2         the command line is wrong
  126, 127  the command can't be executed, or was not found
  128+n     signal n ended the command
  others    the exit code of the command`

const onceHelp = `With --once-per or --once-for, any number of machines may start the command, and one runs it:

  fencepost lock nightly --once-per 24h -- ./report

The others wait for it (without --wait: for one period, or with --once-for a day). If it
exits with 0, they say who ran it and exit with 0; if not, the next one tries. Runs are
recorded in the key NAME/once. The command finds the start of its period, or the value, in
FENCEPOST_PERIOD. To forget all runs: fencepost lock NAME -- fencepost kv delete NAME/once

The record says how the command ended, and 'fencepost jobs' shows that. A command that can't
start is recorded as a failed run, if the job is due and its lease is free. To record that
failure, lock holds the lease for a moment. Another lock that meets it retries for up to six
seconds, whatever its --wait. Client libraries don't retry. So if --wait is under 10s, the
failing lock first lets them go ahead for five seconds.

Jobs that share a lease need a record each: with --once-name JOB, it is NAME/once/JOB. A new
name starts an empty record, so give it to the new job, not the existing one.`

const jobHelp = `The job is the command, in a process group of its own, and on Linux all its descendants,
whatever group or session they make. TERM, INT and QUIT are forwarded to the job; HUP, USR1
and USR2 to the command's group. If any of the job is still running --kill-after after a
TERM, it gets KILL, and lock says so. When the command has exited by itself, what it left
behind gets TERM after half a second, and KILL after another, so have a service manager
start daemons. The lease is released when all have ended.

The command can use the terminal with any redirection. It can't be suspended: after Ctrl-Z
it goes on. A script without #! is run by /bin/sh.

If the lease can't be renewed, the job gets TERM, and KILL before anybody else can get
the lease. After the machine has slept, the lease is renewed at once, if it has not run out.

If somebody releases the lease by force, lock notices at its next renewal, up to a third of
the TTL later. The job then gets TERM, and KILL 200 ms later, even with a longer --kill-after.

On Linux, lock has a second child, job-watcher. If lock is killed, the watcher kills the job
at once. If lock is stopped (kill -STOP, or a debugger), it kills the job before the lease
can expire. It knows the job's processes by their parents, their group, and a number that
lock sets as their 'ulimit -x', a limit that Linux ignores. If the watcher can't start, or
dies, the job goes on, and lock says so unless it is --quiet. As PID 1, lock has no watcher:
the kernel ends the job with it.

The watcher runs the same program file as lock, so some tools take it for lock. BusyBox's
killall and start-stop-daemon --exec signal both, and some builds of pidof list both. The
watcher ignores TERM, but KILL to both leaves the command's children running. To find lock
without its watcher, use 'pgrep -x fencepost'. That lists a node on this machine, too.

If nobody reads standard error, lock goes on, and queues up to 1,024 messages of its own.
After the release, it waits up to two seconds for the reader.

Write everything that matters with the token, because a job can still outlive its lease:

  - lock and its watcher are both killed or stopped, or lock is killed just as the job starts;
  - the lease is released by force while lock is stopped, or lock is stopped as PID 1;
  - the machine is paused or asleep;
  - lock may not signal a process, as under sudo;
  - the job hands work to another supervisor, as with docker run or ssh. lock can stop the
    docker or ssh command, but can't reach the work;
  - the watcher misses a process that has left the command's group. That can happen if it
    keeps forking and exiting, or if it has lost its parent and lacks the number. A process
    lacks it after su, sudo or runuser, or if you set 'ulimit -x' yourself;
  - lock is killed on Linux before 6.9, and a step of the job lacks the number. The watcher
    notes the command's children once a second, so it can miss such a step in its first
    second, even in the command's group. It can also miss one whose parent has exited.`

// checkOnce validates the flags for a job that runs once, and loads the time zone of --once-zone into cfg.Once.Zone.
func checkOnce(f *pflag.FlagSet, cfg *lock.Config, zone string) (err error) {
	once := &cfg.Once
	sharesLease := cfg.Take < cfg.Slots
	switch {
	case f.Changed("once-for") && once.For == "":
		return errors.New("--once-for is empty: did the command fail that should print it?")
	case f.Changed("once-name") && once.Name == "":
		return errors.New("--once-name is empty: give the job a name, or leave the flag out")
	case once.Name != "" && !cfg.RunsOnce():
		return errors.New("--once-name needs --once-per or --once-for")
	case once.Per != 0 && once.For != "":
		return errors.New("give --once-per or --once-for, not both")
	case once.AtMostOnce && !cfg.RunsOnce():
		return errors.New("--at-most-once needs --once-per or --once-for")
	case cfg.RunsOnce() && sharesLease:
		return fmt.Errorf("a command that runs once must hold its lease alone: add --take %d", cfg.Slots)
	case !f.Changed("once-zone"):
		return nil
	case once.Per == 0:
		return errors.New("--once-zone needs --once-per")
	}
	if once.Zone, err = time.LoadLocation(zone); err != nil || zone == "" {
		return fmt.Errorf("--once-zone %q is no time zone: give a name such as Europe/Berlin or UTC", zone)
	}
	return nil
}
