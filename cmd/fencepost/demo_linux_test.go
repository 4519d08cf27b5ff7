package main

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// lockstepPipe returns a pipe that holds one write, so its writer can't run ahead of a slow reader.
func lockstepPipe(t *testing.T) (r, w *os.File) {
	t.Helper()
	var ends [2]int
	if err := unix.Pipe2(ends[:], unix.O_CLOEXEC|unix.O_DIRECT); err != nil { // each write takes a page
		testtools.Missing(t, "needs a pipe in packet mode: "+err.Error())
	}
	r = os.NewFile(uintptr(ends[0]), "reader")
	w = os.NewFile(uintptr(ends[1]), "writer")
	t.Cleanup(func() { r.Close() })
	if _, err := unix.FcntlInt(w.Fd(), unix.F_SETPIPE_SZ, os.Getpagesize()); err != nil {
		t.Fatal(err)
	}
	return r, w
}

// demoAt returns a demo that has told a step of its story. It can't finish unless the rest is read.
func demoAt(t *testing.T, bin, tmp, step string) (cmd *exec.Cmd, rest io.Reader, errs *bytes.Buffer) {
	t.Helper()
	r, w := lockstepPipe(t)
	cmd, _, errs = startDemo(t, bin, tmp)
	cmd.Stdout = w
	err := cmd.Start()
	w.Close()
	if err != nil {
		t.Fatal(err)
	}
	var told strings.Builder
	for buf := make([]byte, 4096); !strings.Contains(told.String(), "\n"+step); {
		n, err := r.Read(buf)
		told.Write(buf[:n])
		if err != nil {
			cmd.Wait()
			t.Fatalf("%v after %q: %s", err, told.String(), errs)
		}
	}
	return cmd, r, errs
}

// Ended in the middle, also with A stopped, the demo leaves nothing behind.
func TestDemoInterrupted(t *testing.T) {
	t.Parallel()
	bin, tmp := testtools.Program(t), t.TempDir()
	for _, tt := range []struct {
		signal syscall.Signal
		at     string
	}{{syscall.SIGHUP, "1."}, {syscall.SIGTERM, "2."}, {syscall.SIGINT, "3."}} {
		cmd, rest, errs := demoAt(t, bin, tmp, tt.at)
		if err := cmd.Process.Signal(tt.signal); err != nil {
			t.Fatal(err)
		}
		io.Copy(io.Discard, rest)
		if err := cmd.Wait(); cmd.ProcessState.ExitCode() != exitRefused || !strings.Contains(errs.String(), "was ended") {
			t.Errorf("%s at %s: %v: %s", tt.signal, tt.at, err, errs)
		}
		wantNothingLeft(t, bin, tmp)
	}
}

// A demo that is killed takes its processes along.
func TestDemoKilled(t *testing.T) {
	t.Parallel()
	bin := testtools.Program(t)
	cmd, _, _ := demoAt(t, bin, t.TempDir(), "1.")
	t.Cleanup(func() { // none, unless the test has failed
		for _, p := range running(t, bin) {
			if pid, err := strconv.Atoi(p); err == nil {
				syscall.Kill(pid, syscall.SIGKILL)
			}
		}
	})
	if pids := running(t, bin); len(pids) < 4 {
		t.Errorf("%v are running, want the demo and three servers", pids)
	}
	cmd.Process.Kill()
	cmd.Wait()
	poll.Eventually(t, "they are gone", func() bool { return len(running(t, bin)) == 0 })
}
