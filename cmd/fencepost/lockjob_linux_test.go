package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// groupEscapes are the ways in which a job's $WORK can leave its process group.
var groupEscapes = map[string]string{
	"timeout":     `timeout 600 "$WORK" &`,
	"setsid":      `setsid "$WORK" &`,
	"daemon":      `(setsid sh -c '"$WORK" &' &)`,
	"job control": `bash -c 'set -m; "$WORK" & wait' &`,
	"nested lock": `"$BIN" lock "$FENCEPOST_LEASE.inner" --kill-after 10m -- setsid -w "$WORK" &`,
}

// startEscaping runs a job that starts work in this way, and ends on USR1. The work ignores TERM.
func startEscaping(t *testing.T, c *nodes.TestCluster, name, escape string, flags ...string) (l *cli.Lock, work int) {
	t.Helper()
	testtools.Need(t, "bash", "timeout", "setsid")
	script := filepath.Join(t.TempDir(), "odd) name")
	writeScript(t, script, `trap "" TERM; echo $$ $OUTER; while :; do sleep 0.2; done`)
	env := append(os.Environ(), "FENCEPOST_ENDPOINTS="+c.Endpoints(), "WORK="+script, "BIN="+c.Program)
	job := `trap "exit 0" USR1; export OUTER=$$` + "\n" + escape + "\nsleep 600 & wait $!"
	l = cli.StartLock(t, c.Program, env, slices.Concat([]string{name, "--kill-after", "100ms"}, flags, []string{"--", "sh", "-c", job})...)
	return l, l.PIDs()[0]
}

func TestEveryDescendantEndsWithTheJob(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	for how, escape := range groupEscapes {
		for _, end := range []string{"TERM", "exit", "ABRT"} {
			t.Run(how+" "+end, func(t *testing.T) {
				t.Parallel()
				name := strings.ReplaceAll(how, " ", "-") + end
				l, work := startEscaping(t, c, name, escape, "--ttl", "1h")
				next := cli.LockAt(t, c, name, "--", "sh", "-c", fmt.Sprintf("kill -0 %d 2>/dev/null && echo alive || echo gone", work))
				c.API.AwaitQueue(name, 1)
				switch end {
				case "TERM":
					l.Signal(syscall.SIGTERM)
					l.WantExit(128 + 15)
				case "ABRT":
					l.Signal(syscall.SIGABRT)
					l.WantExit(128 + 9)
				case "exit":
					syscall.Kill(l.PIDs()[1], syscall.SIGUSR1)
					l.WantExit(0)
				}
				if got := next.Lines(1)[0]; got != "gone" {
					t.Errorf("when the next holder starts, the work is %s", got)
				}
				cli.WantGone(t, []int{work})
			})
		}
	}
}

func TestEveryDescendantEndsWhenTheLeaseIsLost(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	var jobs []*cli.Lock
	var work []int
	for how, escape := range groupEscapes {
		l, pid := startEscaping(t, c, strings.ReplaceAll(how, " ", "-"), escape, "--ttl", "10s")
		jobs, work = append(jobs, l), append(work, pid)
	}
	c.Pause(c.Nodes[0])
	for _, l := range jobs {
		l.WantExit(exitLost)
	}
	cli.WantGone(t, work)
}

// Each process starts the next and exits, so that every listing of processes is out of date.
func TestJobThatKeepsForkingIsStopped(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "setsid", "flock")
	c := testtools.StartNodes(t, 1)
	dir := t.TempDir()
	hop, held := filepath.Join(dir, "hop"), filepath.Join(dir, "held")
	writeScript(t, hop, `trap "" TERM; [ "$1" = 3 ] && echo hopping; [ "$1" -ge 50000 ] && echo outlived && exit; "$0" $(($1 + 1)) &`)
	l := cli.LockAt(t, c, "hop", "--ttl", "1h", "--", "sh", "-c", `exec 9>"$1"; flock 9; setsid "$0" 0 & sleep 600`, hop, held)
	l.Lines(1)
	l.Signal(syscall.SIGTERM)
	l.WantExit(128 + 15)
	// Every process of the chain inherits the file lock.
	if err := exec.Command("flock", "--nonblock", held, "true").Run(); err != nil || len(l.Written()) > 1 {
		t.Errorf("the chain was not stopped: %v, %q", err, l.Written())
	}
	wantFree(t, c, "hop")
}

func TestTermReachesWorkUnderANestedLockOnce(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	work := `trap "echo term" TERM; trap "exit 3" USR1; echo $$; while :; do sleep 0.05; done`
	l := cli.LockAt(t, c, "outer", "--kill-after", "10m", "--", c.Program, "lock", "inner", "--kill-after", "10m", "--", "sh", "-c", work)
	l.Lines(1)
	l.Signal(syscall.SIGTERM)
	l.Lines(2)
	l.Signal(syscall.SIGUSR1)
	l.WantExit(3)
	if got := l.Written()[1:]; !slices.Equal(got, []string{"term"}) {
		t.Errorf("the work got %q", got)
	}
}

// The signals that the job doesn't get or ignores leave lock running: it still releases the lease.
func TestNoSignalLeavesTheJobWithoutItsLock(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	ending := []os.Signal{syscall.SIGKILL, syscall.SIGSTOP, syscall.SIGTERM, syscall.Signal(33)} // 33 belongs to Go's runtime
	for _, s := range []os.Signal{syscall.SIGABRT, syscall.SIGILL, syscall.SIGTRAP, syscall.SIGBUS, syscall.SIGFPE, syscall.SIGSEGV, syscall.SIGSYS, syscall.SIGSTKFLT} {
		ending = append(ending, s)
		name := fmt.Sprintf("crash%d", s)
		l := cli.LockAt(t, c, name, "--ttl", "1h", "--", "sh", "-c", "sleep 600 & echo $$ $!; wait")
		pids := l.PIDs()
		l.Signal(s.(syscall.Signal))
		l.WantExit(128 + 9)
		cli.WantGone(t, pids)
		wantFree(t, c, name)
	}
	l := cli.LockAt(t, c, "signals", "--ttl", "1h", "--", "sh", "-c", `trap "" HUP INT QUIT USR2; trap "echo usr1" USR1; echo $$; while :; do sleep 0.05; done`)
	l.Lines(1)
	l.Signal(syscall.SIGUSR1) // once this arrives, lock has set up all signals
	l.Lines(2)
	for s := syscall.Signal(1); s <= 64; s++ {
		if !slices.Contains(ending, os.Signal(s)) && s != syscall.SIGUSR1 {
			l.Signal(s)
		}
	}
	l.Signal(syscall.SIGTERM)
	l.WantExit(128 + 15)
	wantFree(t, c, "signals")
}

func TestBlockedStderrDoesNotDelayTheKill(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	// The test reads stderr only after lock has ended, so yes fills the pipe.
	l := cli.LockAt(t, c, "blocked", "--ttl", "10s", "--", "sh", "-c", `trap "" TERM; yes >&2 & echo $! $FENCEPOST_TOKEN; wait`)
	yes, token := l.PIDs()[0], uint64(l.PIDs()[1])
	poll.Eventually(t, "the pipe is full", func() bool {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", yes))
		return strings.Contains(string(stat), "(yes) S")
	})
	c.API.Release("blocked", token)
	poll.Eventually(t, "the job is gone", func() bool { return !cli.Alive(yes) })
}

// A shell's process substitution is a child of lock, but no part of the job.
func TestChildrenFromBeforeTheJobAreLeftAlone(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "bash", "setsid")
	c := testtools.StartNodes(t, 1)
	line := `exec "$0" lock logged --ttl 1h -- sh -c 'setsid sleep 600 & echo $!; cat "$0"' <(echo input) > >(cat; echo "the logger saw the end")`
	cmd := exec.Command("bash", "-c", line, c.Program)
	cmd.Env, cmd.WaitDelay = append(os.Environ(), "FENCEPOST_ENDPOINTS="+c.Endpoints()), time.Minute
	out, err := cmd.Output()
	first, rest, _ := strings.Cut(string(out), "\n")
	if err != nil || rest != "input\nthe logger saw the end\n" {
		t.Fatalf("got %q, %v", out, err)
	}
	pid, _ := strconv.Atoi(first)
	cli.WantGone(t, []int{pid})
	wantFree(t, c, "logged")
}
