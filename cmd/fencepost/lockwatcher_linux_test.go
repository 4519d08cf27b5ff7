package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// scriptFunctions are for the scripts of wantOutput.
const scriptFunctions = `
await() { for _ in $(seq 6000); do eval "$1" >/dev/null 2>&1 && return; sleep 0.02; done; echo "timed out: $1"; exit 1; }
runs() { grep -qs '^State:.[^Z]' /proc/$1/status && grep -qs '^ShdPnd:.0*$' /proc/$1/status; }
watcher_of() { await "pgrep -x -P $1 job-watcher"; pgrep -x -P $1 job-watcher; }
`

// wantOutput runs a script with bash, and compares its standard output. around is what starts bash.
func wantOutput(t *testing.T, c *nodes.TestCluster, script, want string, around ...string) {
	t.Helper()
	testtools.Need(t, "bash", "pgrep", "setsid")
	dir := t.TempDir()
	cmd := scriptCommand(c, dir, fmt.Sprintf("%x", t.Name()), append(around, "bash", "-c", scriptFunctions+script)...)
	cmd.Env = append(cmd.Env, "FENCEPOST_TTL=1h")
	var stdout, stderr strings.Builder
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	cmd.WaitDelay = time.Second
	err := cmd.Run()
	if got := strings.TrimSpace(stdout.String()); got != want {
		t.Errorf("got %q, want %q; %v: %s", got, want, err, &stderr)
	}
}

// wantOutputAsPID1 runs the script in a PID namespace, where it can choose the next pid.
func wantOutputAsPID1(t *testing.T, c *nodes.TestCluster, script, want string) {
	t.Helper()
	needRoot(t)
	wantOutput(t, c, script, want, "unshare", "--pid", "--fork", "--mount-proc", "--kill-child")
}

func TestTheWatcherSparesStrangers(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	t.Run("that have the job's old ids", func(t *testing.T) {
		t.Parallel()
		// The watcher is stopped, too, so that it can't see the ids go out of use.
		wantOutputAsPID1(t, c, `
			fencepost lock $L --kill-after 1h -- sh -c '
				sleep 600 & child=$!
				setsid sh -c "trap \"\" TERM; echo \$\$ $$ $child >pids; exec sleep 600" & wait' &
			lock=$!
			watcher=$(watcher_of $lock)
			await 'read work command child <pids'
			kill -STOP $watcher
			kill -TERM $lock
			await "! test -e /proc/$command && ! test -e /proc/$child"
			kill -STOP $lock
			await "! grep -L '^State:.T' /proc/$lock/task/*/status | grep ."
			set -m
			echo $((child - 1)) >/proc/sys/kernel/ns_last_pid
			sleep 600 & same_pid=$!
			echo $((command - 1)) >/proc/sys/kernel/ns_last_pid
			true | sleep 600 & same_group=$!
			await "! test -e /proc/$command"
			[ $same_pid = $child ] && [ $(pgrep -g $command) = $same_group ] && echo reused
			kill -KILL $lock
			kill -CONT $watcher
			await "! runs $work && ! test -e /proc/$watcher"
			runs $same_pid && runs $same_group && echo spared`, "reused\nspared")
	})
	for _, fault := range []string{"KILL", "STOP"} {
		t.Run("around lock, at "+fault, func(t *testing.T) {
			t.Parallel()
			wantOutput(t, c, `
				mkfifo go
				[ `+fault+` = STOP ] && FENCEPOST_TTL=10s
				(
					sleep 600 & echo $! >inherited
					(read <go; sleep 600 & echo $! >adopted) &
					exec fencepost lock $L -- sh -c 'env -0 >env; echo >go; sleep 600 & echo $! >work; wait'
				) &
				lock=$!
				watcher=$(watcher_of $lock)
				await 'read work <work && read adopted <adopted && pgrep -P $lock | grep -x $adopted'
				mapfile -d '' copy <env
				env "${copy[@]}" sleep 600 & same_environment=$!
				await "grep -x sleep /proc/$same_environment/comm"
				kill -`+fault+` $lock
				await "! runs $work && ! runs $watcher"
				for pid in $(cat inherited) $adopted $same_environment; do runs $pid && echo spared && kill $pid; done
				kill -KILL $lock`, "spared\nspared\nspared")
		})
	}
}

// Each job must outlive the deadline that its watcher had at first.
func TestTheWatcherSparesAJobWhoseLeaseIsRenewed(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	const work = `trap "" TERM; trap "echo finished; exit" USR1; echo $$ $PPID; while :; do sleep 0.2; done`
	start := func(name string) (l *cli.Lock, watcher int) {
		l = cli.LockAt(t, c, name, "--ttl", "10s", "--kill-after", "1h", "--", "sh", "-c", `sh -c "$0"; true`, work)
		l.Lines(1)
		return l, cli.WatcherOf(t, l.Cmd.Process.Pid)
	}
	stopping, _ := start("stopping")
	stopping.Signal(syscall.SIGTERM)
	paused, _ := start("paused")
	paused.Signal(syscall.SIGSTOP)
	poll.Eventually(t, "lock is stopped", func() bool { return processState(paused.Cmd.Process.Pid) == "T" })
	paused.Signal(syscall.SIGCONT)
	behind, watcher := start("behind")
	syscall.Kill(watcher, syscall.SIGSTOP)

	c.API.Acquire("clock", 11*time.Second)
	cli.LockAt(t, c, "clock", "--", "true").WantExit(0)
	syscall.Kill(watcher, syscall.SIGCONT)
	poll.Eventually(t, "the watcher waits again", func() bool { return processState(watcher) == "S" })

	for l, code := range map[*cli.Lock]int{stopping: 128 + 15, paused: 0, behind: 0} {
		syscall.Kill(l.PIDs()[0], syscall.SIGUSR1)
		l.WantExit(code)
		if got := l.Written()[1:]; !slices.Equal(got, []string{"finished"}) || strings.Contains(l.Stderr.String(), "watcher") {
			t.Errorf("%v: the job wrote %q, and lock %q", l.Cmd.Args[2], got, l.Stderr)
		}
	}
}

// processState returns the letter that ps shows, or "" if there is no such process.
func processState(pid int) (state string) {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), "State:")
	fmt.Sscan(rest, &state)
	return state
}

func TestALockThatWasStoppedForTooLongReportsTheLoss(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	l := cli.LockAt(t, c, "late", "--ttl", "10s", "--once-for", "today", "--", "sh", "-c", "sleep 600 & echo $!; wait; exit 0")
	work := l.PIDs()[0]
	cli.WatcherOf(t, l.Cmd.Process.Pid)
	l.Signal(syscall.SIGSTOP)
	poll.Eventually(t, "the work is dead", func() bool { return processState(work) == "Z" })
	l.Signal(syscall.SIGCONT)
	l.WantExit(exitLost)
	if said := l.Stderr.String(); strings.Contains(said, "watcher") {
		t.Errorf("lock said %q", said)
	}
}

// If lock wakes to the answer of a renewal, its lease may be valid although its watcher has killed the job.
func TestALockWithAValidLeaseReportsItsWatchersKill(t *testing.T) {
	t.Parallel()
	l := cli.LockAt(t, testtools.StartNodes(t, 1), "valid", "--ttl", "1h", "--", "sh", "-c", "echo $$; exec sleep 600")
	work := l.PIDs()[0]
	timer := timerOf(t, cli.WatcherOf(t, l.Cmd.Process.Pid))

	poll.Eventually(t, "the work is dead", func() bool { // lock keeps setting the timer, too
		if err := unix.TimerfdSettime(timer, 0, &unix.ItimerSpec{Value: unix.Timespec{Nsec: 1}}, nil); err != nil {
			t.Fatal(err)
		}
		return !cli.Alive(work)
	})

	l.WantExit(exitLost)
	if said := l.Stderr.String(); !strings.Contains(said, "so the job got KILL") || strings.Contains(said, "watcher") {
		t.Errorf("lock said %q", said)
	}
}

// timerOf returns a descriptor of the timer that a watcher waits for.
func timerOf(t *testing.T, watcher int) int {
	t.Helper()
	const watcherTimer = 1
	process, err := unix.PidfdOpen(watcher, 0)
	if err != nil {
		testtools.Missing(t, "needs pidfd_open: "+err.Error())
	}
	defer unix.Close(process)
	timer, err := unix.PidfdGetfd(process, watcherTimer, 0)
	if err != nil {
		testtools.Missing(t, "needs pidfd_getfd: "+err.Error())
	}
	t.Cleanup(func() { unix.Close(timer) })
	return timer
}

func TestTheWatcherHoldsNothingOfItsCaller(t *testing.T) {
	t.Parallel()
	wantOutput(t, testtools.StartNodes(t, 1), `
		fencepost lock $L --auth-token hush -- sh -c 'echo $$ >job; exec sleep 600' 7>caller &
		lock=$!
		watcher=$(watcher_of $lock)
		await 'read job <job && grep -x sleep /proc/$job/comm'
		readlink /proc/$watcher/cwd
		tr '\0' '\n' </proc/$watcher/environ
		readlink /proc/$watcher/fd/* | grep -e caller -e pipe:
		grep -c -e fencepost -e hush /proc/$watcher/cmdline
		readlink /proc/$job/fd/* | grep -o -e caller -e socket -e timerfd
		kill $lock
		wait`, "/\nGOMAXPROCS=1\n0\ncaller")
}

func TestTheJobDoesNotNoticeTheWatcher(t *testing.T) {
	t.Parallel()
	wantOutput(t, testtools.StartNodes(t, 1), `
		export -f await watcher_of
		fencepost lock $L -- bash -c 'watcher_of $PPID >watcher; wait; trap "" TERM; kill 0; exit 7' 2>&1
		echo $?
		test -e /proc/$(cat watcher) || echo gone
		ulimit -Sx 100
		fencepost lock $L -- bash -c 'ulimit -Hx 200 && ulimit -Sx'`, "7\ngone\n100")
}

func TestLockLeavesNoZombieToAPID1ThatReapsNothing(t *testing.T) {
	t.Parallel()
	wantOutputAsPID1(t, testtools.StartNodes(t, 1), `
		export -f await watcher_of
		exec xargs bash -c '
			fencepost lock $L -- true
			fencepost lock $L -- bash -c "watcher_of \$PPID >/dev/null; setsid sleep 600 &"
			pgrep -P 1 -l | cut -d " " -f 2' </dev/null`, "bash")
}

func TestReloadReachesTheServiceAndSparesTheWatcher(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	t.Run("signals to all children", func(t *testing.T) {
		t.Parallel()
		wantOutput(t, c, `
			fencepost lock $L -- sh -c 'trap "" TERM USR1 USR2; trap "echo >reloaded" HUP; sleep 600 & echo $! >work; until wait; do :; done' &
			lock=$!
			watcher=$(watcher_of $lock)
			await 'read work <work'
			pgrep --oldest --parent $lock | xargs -r kill -HUP
			await 'test -e reloaded'
			for signal in HUP TERM USR1 USR2; do kill -$signal $(pgrep -P $lock); done
			kill -KILL $lock
			await "! runs $work"
			echo killed`, "killed")
	})
	t.Run("the pids wrap around between the two", func(t *testing.T) {
		t.Parallel()
		// Threads use up pids, too, so only some starts meet the wrap.
		wantOutputAsPID1(t, c, `
			read max </proc/sys/kernel/pid_max
			mkfifo started
			for try in $(seq 400); do
				echo $((max - 5 - try % 12)) >/proc/sys/kernel/ns_last_pid
				fencepost lock $L -- sh -c 'echo >started; exec sleep 600' &
				lock=$!
				read <started
				await "pgrep -x -P $lock sleep"
				watcher=$(watcher_of $lock)
				service=$(pgrep -x -P $lock sleep)
				oldest=$(pgrep --oldest --parent $lock)
				kill $lock
				wait
				[ $oldest = $service ] || echo "the watcher would be reloaded"
				[ $watcher -lt $service ] && echo wrapped && break
			done`, "wrapped")
	})
}

func TestAJobRunsWithoutItsWatcher(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	const warning = "fencepost: warning: the job's watcher %s, so the job can outlive a lock that is killed or stopped"
	for flag, want := range map[string]string{"--quiet=false": fmt.Sprintf(warning, "was ended by signal 9"), "--quiet": ""} {
		t.Run("it dies "+flag, func(t *testing.T) {
			t.Parallel()
			l := cli.LockAt(t, c, "dies"+strings.ReplaceAll(flag, "=", ""), "--ttl", "1h", flag, "--", "sh", "-c", `trap "exit 7" USR1; sleep 600 & echo; wait`)
			l.Lines(1)
			l.KillWatcher()
			l.Signal(syscall.SIGUSR1)
			l.WantExit(7)
			if got := strings.TrimSpace(l.Stderr.String()); got != want {
				t.Errorf("lock said %q, want %q", got, want)
			}
		})
	}
	t.Run("it can't start", func(t *testing.T) {
		t.Parallel()
		want := fmt.Sprintf(warning, "could not start (/proc does not show our processes)")
		// Without /proc, the race detector prints a warning of its own.
		wantOutputAsPID1(t, c, `mount -t tmpfs none /proc
			{ fencepost lock $L -- sh -c 'exit 7'; echo $?; } 2>&1 | grep -v 'WARNING: reading executable name'`, want+"\n7")
	})
}

func TestAStandbyHasNoWatcherUntilItsTurn(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	program := filepath.Join(t.TempDir(), "fencepost")
	if out, err := exec.Command("cp", c.Program, program).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	token := c.API.Acquire("standby", time.Hour)
	l := cli.StartLock(t, program, os.Environ(), "standby", "--ttl", "1h", "--endpoints", c.Endpoints(), "--", "sh", "-c", "sleep 600 & echo $!; wait")
	c.API.AwaitQueue("standby", 1)
	if children := cli.Children(l.Cmd.Process.Pid); len(children) > 0 {
		t.Errorf("while it waits, lock has the children %v", children)
	}
	os.Remove(program)
	writeScript(t, program, "exit 1") // an upgrade
	c.API.Release("standby", token)
	work := l.PIDs()[0]
	cli.WatcherOf(t, l.Cmd.Process.Pid)

	l.Signal(syscall.SIGKILL)

	poll.Eventually(t, "the work is dead", func() bool { return processState(work) == "" || processState(work) == "Z" })
}
