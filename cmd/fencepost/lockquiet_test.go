package main

import (
	"strings"
	"testing"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/testtools"
)

func TestQuietLockPrintsOnlyWarningsAndFailures(t *testing.T) {
	testtools.NeedLinux(t, "a lock that prints no warning")
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	wantSilence := func(l *cli.Lock, wrote string) {
		t.Helper()
		onceWant(t, l, 0, wrote, "")
		if said := l.Stderr.String(); said != "" {
			t.Errorf("%q said %q, want nothing", l.Cmd.Args[1:], said)
		}
	}
	wait, open := onceGate(t)
	onceLock(t, c, "job --once-for A", "echo held; "+wait).Lines(1)
	standby := onceLock(t, c, "job --quiet --wait 10m", "echo ran")
	second := onceLock(t, c, "job --quiet --once-for A", "echo ran")
	onceAwaitWaiters(t, c, "job", 2)

	wantSilence(onceLock(t, c, "job --quiet --wait 1500ms --conflict-exit-code 0", "echo ran"), "")
	onceWant(t, onceLock(t, c, "job --wait 0s --conflict-exit-code 0", "echo ran"), 0, "", "not acquired")
	onceWant(t, onceLock(t, c, "job --quiet --wait 0s", "echo ran"), cli.ExitNotAcquired, "", "not acquired")
	open()
	wantSilence(standby, "ran")
	wantSilence(second, "")

	wantSilence(onceLock(t, c, "yearly --quiet --once-per 8760h --once-zone UTC", "echo ran"), "ran")
	wantSilence(onceLock(t, c, "yearly --quiet --once-per 8760h --once-zone UTC", "echo ran"), "")
	onceWant(t, onceLock(t, c, "job --quiet", "sleep 600 &"), 0, "", "left running")
	onceWant(t, onceLock(t, c, "job --quiet --once-for B", "exit 3"), 3, "", "job failed: the command exited with 3\n")
	onceWant(t, onceLock(t, c, "job --quiet --once-for B --at-most-once", "kill -9 $$"), 137, "", "job failed: the command was ended by signal 9")
	unreachable := "job --quiet --conflict-exit-code 0 --wait 0s --timeout 100ms --endpoints " + testtools.DeadURL(t)
	failed := cli.StartLock(t, c.Program, nil, strings.Fields(unreachable+" -- true")...)
	onceWant(t, failed, cli.ExitNotAcquired, "", "not acquired")
}
