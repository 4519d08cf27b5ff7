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

// onceClock is the context key of a func() time.Time that replaces the machine's clock.
type onceClock struct{}

func newLockCommand(env *environment) *cobra.Command {
	k := lock.Config{
		Claim: lock.Claim{TTL: defaultTTL, Wait: time.Minute}, KillAfter: 3 * time.Second, ConflictCode: lock.ExitNotAcquired,
		Connect: env.client,
	}
	var zone string
	var fence fenceFlags
	c := &cobra.Command{
		Use: "lock NAME [flags] -- CMD ARGS...", SuggestFor: []string{"elect", "election", "run", "exec"},
		Short: "Run a command while holding a lease",
		Long:  lockHelp,
		Args:  checkLockArguments,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkOnce(cmd.Flags(), &k, zone); err != nil {
				return exit.UsageError(err)
			}
			k.Name, k.Argv, k.Timeout, k.WaitGiven = args[0], args[1:], env.timeout, cmd.Flags().Changed("wait")
			k.TimeoutGiven = cmd.Flags().Changed("timeout")
			if err := fence.apply(cmd.Flags(), env.sources, &k); err != nil {
				return exit.UsageError(err)
			}
			k.Holder = cmp.Or(k.Holder, fmt.Sprintf("%s/%d", defaultHolder(), os.Getpid()))
			k.Once.Now, _ = cmd.Context().Value(onceClock{}).(func() time.Time)
			if _, err := env.bearerToken(); err != nil { // a token from a pipe is passed on as a token
				return err
			}
			k.Stderr = env.messages
			k.Set = env.connectionVariables()
			cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { k.Unset = append(k.Unset, options.Variable(f.Name)) })
			if k.Fence == nil { // the database is meant for a lock inside the job
				k.Unset = slices.DeleteFunc(k.Unset, func(name string) bool { return name == options.Variable("fence-url") })
			}
			return lock.Run(cmd.Context(), k)
		},
	}
	c.SetFlagErrorFunc(explainFlockFlag)
	f := c.Flags()
	claimFlags(f, &k.Claim)
	options.Duration(f, &k.KillAfter, "kill-after", 0, options.MaxSpan, "time between TERM and KILL; at most a fifth of the TTL if the lease is running out")
	f.StringVar(&k.Holder, "holder", "", "who holds the lease, for others to see (default user@host/pid)")
	options.Number(f, &k.ConflictCode, "conflict-exit-code", 0, 255, "exit code if somebody else holds the lease, and for no other failure")
	options.Declare(f, "conflict-exit-code", options.Check)
	options.Duration(f, &k.Once.Per, "once-per", time.Second, options.MaxSpan, "run once in each period of this length; days begin at midnight, and weeks on Monday; 30 days can skip a month, so use --once-for for months")
	options.HintOnRefusal(f, "once-per", `A period of 30 days can skip a month, so give a monthly job --once-for "$(date +%Y-%m)"`)
	options.Declare(f, "once-per", options.Check)
	f.StringVar(&zone, "once-zone", "", "time zone of the periods, such as Europe/Berlin: give your scheduler's (default UTC)")
	options.Declare(f, "once-zone", options.Check)
	f.StringVar(&k.Once.For, "once-for", "", "run once for this value, such as the scheduled time or the month (at most 128 bytes)")
	options.Declare(f, "once-for", options.Check)
	f.StringVar(&k.Once.Name, "once-name", "", "name of the job, if several share the lease: each name has its own record of runs")
	options.Declare(f, "once-name", options.Check, options.HandlesEmpty)
	f.BoolVar(&k.Once.AtMostOnce, "at-most-once", false, "record the run before it starts, so that a failed one is not repeated")
	options.Declare(f, "at-most-once", options.Check)
	f.BoolVar(&k.Quiet, "quiet", false, "print only warnings and failures: nothing about a wait, or about a skip that exits with 0")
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

// checkOnce refuses flags that don't go together, and loads the zone.
func checkOnce(f *pflag.FlagSet, k *lock.Config, zone string) (err error) {
	o := &k.Once
	switch {
	case f.Changed("once-for") && o.For == "":
		return errors.New("--once-for is empty: did the command fail that should print it?")
	case f.Changed("once-name") && o.Name == "":
		return errors.New("--once-name is empty: give the job a name, or leave the flag out")
	case o.Name != "" && !k.RunsOnce():
		return errors.New("--once-name needs --once-per or --once-for")
	case o.Per != 0 && o.For != "":
		return errors.New("give --once-per or --once-for, not both")
	case o.AtMostOnce && !k.RunsOnce():
		return errors.New("--at-most-once needs --once-per or --once-for")
	case k.RunsOnce() && k.Take < k.Slots:
		return fmt.Errorf("a command that runs once must hold its lease alone: add --take %d", k.Slots)
	case !f.Changed("once-zone"):
		return nil
	case o.Per == 0:
		return errors.New("--once-zone needs --once-per")
	}
	if o.Zone, err = time.LoadLocation(zone); err != nil || zone == "" {
		return fmt.Errorf("--once-zone %q is no time zone: give a name such as Europe/Berlin or UTC", zone)
	}
	return nil
}
