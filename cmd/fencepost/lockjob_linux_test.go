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
func (c *processes) startEscaping(t *testing.T, name, escape string, flags ...string) (l *locked, work int) {
	t.Helper()
	testtools.Need(t, "bash", "timeout", "setsid")
	script := filepath.Join(t.TempDir(), "odd) name")
	writeScript(t, script, `trap "" TERM; echo $$ $OUTER; while :; do sleep 0.2; done`)
	env := append(os.Environ(), "FENCEPOST_ENDPOINTS="+c.urls(), "WORK="+script, "BIN="+c.bin)
	job := `trap "exit 0" USR1; export OUTER=$$` + "\n" + escape + "\nsleep 600 & wait $!"
	l = startLock(t, c.bin, env, slices.Concat([]string{name, "--kill-after", "100ms"}, flags, []string{"--", "sh", "-c", job})...)
	return l, l.pids()[0]
}

func TestEveryDescendantEndsWithTheJob(t *testing.T) {
	t.Parallel()
	c := startProcesses(t, 1)
	for how, escape := range groupEscapes {
		for _, end := range []string{"TERM", "exit", "ABRT"} {
			t.Run(how+" "+end, func(t *testing.T) {
				t.Parallel()
				name := strings.ReplaceAll(how, " ", "-") + end
				l, work := c.startEscaping(t, name, escape, "--ttl", "1h")
				next := c.lock(t, name, "--", "sh", "-c", fmt.Sprintf("kill -0 %d 2>/dev/null && echo alive || echo gone", work))
				c.untilQueued(name, 1)
				switch end {
				case "TERM":
					l.signal(syscall.SIGTERM)
					l.wantExit(128 + 15)
				case "ABRT":
					l.signal(syscall.SIGABRT)
					l.wantExit(128 + 9)
				case "exit":
					syscall.Kill(l.pids()[1], syscall.SIGUSR1)
					l.wantExit(0)
				}
				if got := next.lines(1)[0]; got != "gone" {
					t.Errorf("when the next holder starts, the work is %s", got)
				}
				wantGone(t, []int{work})
			})
		}
	}
}

func TestEveryDescendantEndsWhenTheLeaseIsLost(t *testing.T) {
	t.Parallel()
	c := startProcesses(t, 1)
	var jobs []*locked
	var work []int
	for how, escape := range groupEscapes {
		l, pid := c.startEscaping(t, strings.ReplaceAll(how, " ", "-"), escape, "--ttl", "10s")
		jobs, work = append(jobs, l), append(work, pid)
	}
	c.signal(c.nodes[0], syscall.SIGSTOP)
	for _, l := range jobs {
		l.wantExit(exitLost)
	}
	wantGone(t, work)
}

// Each process starts the next and exits, so that every listing of processes is out of date.
func TestJobThatKeepsForkingIsStopped(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "setsid", "flock")
	c := startProcesses(t, 1)
	dir := t.TempDir()
	hop, held := filepath.Join(dir, "hop"), filepath.Join(dir, "held")
	writeScript(t, hop, `trap "" TERM; [ "$1" = 3 ] && echo hopping; [ "$1" -ge 50000 ] && echo outlived && exit; "$0" $(($1 + 1)) &`)
	l := c.lock(t, "hop", "--ttl", "1h", "--", "sh", "-c", `exec 9>"$1"; flock 9; setsid "$0" 0 & sleep 600`, hop, held)
	l.lines(1)
	l.signal(syscall.SIGTERM)
	l.wantExit(128 + 15)
	// Every process of the chain inherits the file lock.
	if err := exec.Command("flock", "--nonblock", held, "true").Run(); err != nil || len(l.written()) > 1 {
		t.Errorf("the chain was not stopped: %v, %q", err, l.written())
	}
	c.wantFree(t, "hop")
}

func TestTermReachesWorkUnderANestedLockOnce(t *testing.T) {
	t.Parallel()
	c := startProcesses(t, 1)
	work := `trap "echo term" TERM; trap "exit 3" USR1; echo $$; while :; do sleep 0.05; done`
	l := c.lock(t, "outer", "--kill-after", "10m", "--", c.bin, "lock", "inner", "--kill-after", "10m", "--", "sh", "-c", work)
	l.lines(1)
	l.signal(syscall.SIGTERM)
	l.lines(2)
	l.signal(syscall.SIGUSR1)
	l.wantExit(3)
	if got := l.written()[1:]; !slices.Equal(got, []string{"term"}) {
		t.Errorf("the work got %q", got)
	}
}

// The signals that the job doesn't get or ignores leave lock running: it still releases the lease.
func TestNoSignalLeavesTheJobWithoutItsLock(t *testing.T) {
	t.Parallel()
	c := startProcesses(t, 1)
	ending := []os.Signal{syscall.SIGKILL, syscall.SIGSTOP, syscall.SIGTERM, syscall.Signal(33)} // 33 belongs to Go's runtime
	for _, s := range []os.Signal{syscall.SIGABRT, syscall.SIGILL, syscall.SIGTRAP, syscall.SIGBUS, syscall.SIGFPE, syscall.SIGSEGV, syscall.SIGSYS, syscall.SIGSTKFLT} {
		ending = append(ending, s)
		name := fmt.Sprintf("crash%d", s)
		l := c.lock(t, name, "--ttl", "1h", "--", "sh", "-c", "sleep 600 & echo $$ $!; wait")
		pids := l.pids()
		l.signal(s.(syscall.Signal))
		l.wantExit(128 + 9)
		wantGone(t, pids)
		c.wantFree(t, name)
	}
	l := c.lock(t, "signals", "--ttl", "1h", "--", "sh", "-c", `trap "" HUP INT QUIT USR2; trap "echo usr1" USR1; echo $$; while :; do sleep 0.05; done`)
	l.lines(1)
	l.signal(syscall.SIGUSR1) // once this arrives, lock has set up all signals
	l.lines(2)
	for s := syscall.Signal(1); s <= 64; s++ {
		if !slices.Contains(ending, os.Signal(s)) && s != syscall.SIGUSR1 {
			l.signal(s)
		}
	}
	l.signal(syscall.SIGTERM)
	l.wantExit(128 + 15)
	c.wantFree(t, "signals")
}

func TestBlockedStderrDoesNotDelayTheKill(t *testing.T) {
	t.Parallel()
	c := startProcesses(t, 1)
	// The test reads stderr only after lock has ended, so yes fills the pipe.
	l := c.lock(t, "blocked", "--ttl", "10s", "--", "sh", "-c", `trap "" TERM; yes >&2 & echo $! $FENCEPOST_TOKEN; wait`)
	yes, token := l.pids()[0], uint64(l.pids()[1])
	poll.Eventually(t, "the pipe is full", func() bool {
		stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", yes))
		return strings.Contains(string(stat), "(yes) S")
	})
	c.release("blocked", token)
	poll.Eventually(t, "the job is gone", func() bool { return !alive(yes) })
}

// A shell's process substitution is a child of lock, but no part of the job.
func TestChildrenFromBeforeTheJobAreLeftAlone(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "bash", "setsid")
	c := startProcesses(t, 1)
	line := `exec "$0" lock logged --ttl 1h -- sh -c 'setsid sleep 600 & echo $!; cat "$0"' <(echo input) > >(cat; echo "the logger saw the end")`
	cmd := exec.Command("bash", "-c", line, c.bin)
	cmd.Env, cmd.WaitDelay = append(os.Environ(), "FENCEPOST_ENDPOINTS="+c.urls()), time.Minute
	out, err := cmd.Output()
	first, rest, _ := strings.Cut(string(out), "\n")
	if err != nil || rest != "input\nthe logger saw the end\n" {
		t.Fatalf("got %q, %v", out, err)
	}
	pid, _ := strconv.Atoi(first)
	wantGone(t, []int{pid})
	c.wantFree(t, "logged")
}
