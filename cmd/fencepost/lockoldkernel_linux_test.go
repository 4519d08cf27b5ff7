package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// Before Linux 6.9, the watcher can't reach the command's group through a pidfd. That shows only if the
// dead command is reaped at once, as under systemd. The program oldkernel imitates both.

// buildLockTool builds a program of internal/lock/testdata, and returns its path.
func buildLockTool(t *testing.T, name string) string {
	t.Helper()
	source := "./internal/lock/testdata/" + name
	testtools.DependOn(t, source)
	path := filepath.Join(t.TempDir(), name)
	// Unlike 'go build', 'go run' caches the linked program.
	if out, err := exec.Command("go", "run", "-exec", "cp", source, path).CombinedOutput(); err != nil {
		t.Fatalf("building %s: %v: %s", name, err, out)
	}
	return path
}

func TestTheWatchersTestsPassOnAnOlderKernel(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "bash", "flock", "pgrep", "setsid", "timeout")
	const endings, strangers = "TestTheOldJobNeverWorksBesideTheNextHolder", "TestTheWatcherSparesStrangers"
	pattern := "^" + strangers + "$|^" + endings + "$"
	if testing.Short() {
		pattern += "/^KILL_lock"
	}
	testtools.SharedProgram(t) // so that Go's test cache knows its sources
	oldKernel := buildLockTool(t, "oldkernel")
	// oldkernel checks its filter. This checks that it adopts an orphan, and reaps it.
	const checkReaper = scriptFunctions + `
		orphan=$(sleep 600 >/dev/null 2>&1 & echo $!)
		adopted=$(pgrep -P $PPID | grep -x $orphan)
		kill $orphan
		[ "$adopted" ] || { echo "oldkernel has not adopted an orphan"; exit 1; }
		await "! test -e /proc/$orphan"
		exec "$@"`

	out, err := exec.Command(oldKernel, "bash", "-c", checkReaper, "bash", os.Args[0], "-test.v", "-test.run", pattern).CombinedOutput()

	passed := func(test string) bool { return strings.Contains(string(out), "--- PASS: "+test+"/") }
	if err != nil || !passed(endings) || !passed(strangers) {
		t.Errorf("%v: %s", err, out)
	}
}

func TestAnUnmarkedStepFromAThreadEndsWithLockOnAnOlderKernel(t *testing.T) {
	t.Parallel()
	testtools.Need(t, "bash", "flock")
	checkEnding(t, testtools.StartNodes(t, 1), ending{
		around: "exec '" + buildLockTool(t, "oldkernel") + "' bash -c '%s; exec sleep 600'",
		// The step loses the mark, as it does under sudo or runuser.
		job: "exec '" + buildLockTool(t, "threadstep") + `' bash -c 'ulimit -Sx 100; exec sh -c "$WORK"'`,
		end: func(j *endedJob) {
			wantUnmarkedStepFromAThread(j)
			awaitLook(j)
			// The watcher must not win the race with the reaper, and find the step by the dead command's group.
			j.send(syscall.SIGSTOP, j.watcher)
			poll.Eventually(j.t, "the watcher is stopped", func() bool { return processState(j.watcher) == "T" })
			killLock(j)
			poll.Eventually(j.t, "the command is reaped", func() bool { return !cli.Alive(j.command) })
			j.send(syscall.SIGCONT, j.watcher)
			poll.Eventually(j.t, "the watcher has ended", func() bool { return !cli.Alive(j.watcher) })
			j.t.Cleanup(func() {
				if j.t.Failed() {
					cli.WantGone(j.t, []int{j.child})
				}
			})
		},
	}, func() {})
}

func wantUnmarkedStepFromAThread(j *endedJob) {
	read := func(format string, pid int) string {
		text, err := os.ReadFile(fmt.Sprintf(format, pid))
		if err != nil {
			j.t.Fatal(err)
		}
		return strings.Join(strings.Fields(string(text)), " ")
	}
	if children := read("/proc/%d/task/%[1]d/children", j.command); children != "" {
		j.t.Fatalf("the command's main thread has the children %s, want none", children)
	}
	if limits := read("/proc/%d/limits", j.child); !strings.Contains(limits, "Max file locks 100 ") {
		j.t.Fatalf("the step has kept the mark: %s", limits)
	}
}
