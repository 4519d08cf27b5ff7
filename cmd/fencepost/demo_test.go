package main

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testtools"
)

// running are the processes of this program file, which is this test's alone.
func running(t *testing.T, bin string) (pids []string) {
	t.Helper()
	links, err := filepath.Glob("/proc/[0-9]*/exe")
	if err != nil || len(links) == 0 {
		t.Skip("there is no /proc to see processes in")
	}
	for _, l := range links {
		if path, err := os.Readlink(l); err == nil && path == bin {
			pids = append(pids, strings.Split(l, "/")[2])
		}
	}
	return pids
}

// startDemo runs the demo with a directory of its own for what is temporary.
func startDemo(t *testing.T, bin, tmp string, args ...string) (cmd *exec.Cmd, out, errs *bytes.Buffer) {
	t.Helper()
	cmd, out, errs = exec.Command(bin, append([]string{"demo"}, args...)...), new(bytes.Buffer), new(bytes.Buffer)
	// Variables of a cluster that is in use must not reach it.
	cmd.Env = append(os.Environ(), "TMPDIR="+tmp, "FENCEPOST_ENDPOINTS=http://127.0.0.1:1", "FENCEPOST_NAME=other")
	cmd.Stdout, cmd.Stderr = out, errs
	return cmd, out, errs
}

func wantNothingLeft(t *testing.T, bin, tmp string) {
	t.Helper()
	if pids := running(t, bin); len(pids) > 0 {
		t.Errorf("still running: %v", pids)
	}
	if left, err := os.ReadDir(tmp); err != nil || len(left) > 0 {
		t.Errorf("left in the temporary directory: %v %v", left, err)
	}
}

// The story runs to its end, keeps every promise, and leaves nothing behind.
func TestP4_DemoOfTheStaleWriter(t *testing.T) {
	t.Parallel()
	bin, tmp := testtools.Program(t), t.TempDir()
	cmd, out, errs := startDemo(t, bin, tmp)
	err := cmd.Run()
	if err != nil || errs.Len() > 0 {
		t.Fatalf("%v\n%s\n%s", err, out, errs)
	}
	for _, want := range []string{"412 stale_token (newer_issued)", "10 of 10 kept", "\n6. A wakes"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in:\n%s", want, out)
		}
	}
	for _, line := range strings.Split(out.String(), "\n") {
		if len(line) > 100 || strings.TrimRight(line, " ") != line {
			t.Errorf("a line that does not look well: %q", line)
		}
	}
	wantNothingLeft(t, bin, tmp)
}

// With a real database, that refuses the late change.
func TestP4_DemoWithADatabase(t *testing.T) {
	testtools.Need(t, "sqlite3")
	t.Parallel()
	bin, tmp := testtools.Program(t), t.TempDir()
	cmd, out, errs := startDemo(t, bin, tmp, "--sql")
	if err := cmd.Run(); err != nil || errs.Len() > 0 {
		t.Fatalf("%v\n%s\n%s", err, out, errs)
	}
	for _, want := range []string{"stale_token: ", `still says "report, by B"`, "3 of 3 kept"} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("no %q in:\n%s", want, out)
		}
	}
	wantNothingLeft(t, bin, tmp)
}
