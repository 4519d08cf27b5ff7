package cli

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// A Lock is a running `fencepost lock`. Its output goes to a file, so that what
// outlives the command cannot hold up the test.
type Lock struct {
	t      testing.TB
	Cmd    *exec.Cmd
	out    string        // path
	Stderr *bytes.Buffer // complete once Done is closed
	Done   chan struct{} // closed when lock has exited
}

// LockAt starts `fencepost lock ARGS`, by default at all nodes.
func LockAt(t testing.TB, c *nodes.TestCluster, args ...string) *Lock {
	t.Helper()
	return StartLock(t, c.Program, append(os.Environ(), "FENCEPOST_ENDPOINTS="+c.Endpoints()), args...)
}

// StartLock starts `fencepost lock ARGS` with this environment. It is killed when the test ends.
func StartLock(t testing.TB, bin string, env []string, args ...string) *Lock {
	t.Helper()
	l := &Lock{t: t, Cmd: exec.Command(bin, append([]string{"lock"}, args...)...), out: filepath.Join(t.TempDir(), "out"), Stderr: new(bytes.Buffer), Done: make(chan struct{})}
	out, err := os.Create(l.out)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	errs, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	l.Cmd.Env = env
	l.Cmd.Stdout = out
	l.Cmd.Stderr = w
	l.Cmd.SysProcAttr = new(syscall.SysProcAttr)
	if err := l.Cmd.Start(); err != nil {
		t.Fatal(err)
	}
	w.Close()
	t.Cleanup(func() {
		l.Cmd.Process.Kill()
		<-l.Done
	})
	go func() {
		l.Cmd.Wait()
		errs.SetReadDeadline(time.Now().Add(time.Second)) // a child that lives on keeps it open
		l.Stderr.ReadFrom(errs)
		errs.Close()
		close(l.Done)
	}()
	return l
}

// Signal sends a signal to lock itself.
func (l *Lock) Signal(s syscall.Signal) {
	l.t.Helper()
	if err := l.Cmd.Process.Signal(s); err != nil {
		l.t.Fatal(err)
	}
}

// Lines waits until the command has written so many lines.
func (l *Lock) Lines(count int) []string {
	l.t.Helper()
	var lines []string
	poll.Eventually(l.t, fmt.Sprintf("the command has written %d lines", count), func() bool {
		select {
		case <-l.Done:
			lines = l.Written()
			if len(lines) < count {
				l.t.Fatalf("lock has ended, exit %d: %s", l.Cmd.ProcessState.ExitCode(), l.Stderr)
			}
		default:
			lines = l.Written()
		}
		return len(lines) >= count
	})
	return lines
}

// Written returns the complete lines that the command has written so far.
func (l *Lock) Written() []string {
	l.t.Helper()
	b, err := os.ReadFile(l.out)
	if err != nil {
		l.t.Fatal(err)
	}
	lines := strings.SplitAfter(string(b), "\n")
	lines = lines[:len(lines)-1] // the last has no end yet
	for i := range lines {
		lines[i] = strings.TrimSuffix(lines[i], "\n")
	}
	return lines
}

// PIDs are the numbers that the command wrote in its first line.
func (l *Lock) PIDs() (pids []int) {
	l.t.Helper()
	for _, f := range strings.Fields(l.Lines(1)[0]) {
		n, err := strconv.Atoi(f)
		if err != nil {
			l.t.Fatal(err)
		}
		pids = append(pids, n)
	}
	return pids
}

// Exit waits until lock has ended, and returns its exit code.
func (l *Lock) Exit() int {
	l.t.Helper()
	select {
	case <-l.Done:
	case <-time.After(30 * time.Second):
		l.t.Fatal("lock does not end")
	}
	return l.Cmd.ProcessState.ExitCode()
}

// WantExit waits until lock has ended, and checks its exit code.
func (l *Lock) WantExit(want int) {
	l.t.Helper()
	if got := l.Exit(); got != want {
		l.t.Errorf("exit %d, want %d; stderr: %s", got, want, l.Stderr)
	}
}

// Alive reports whether a process exists.
func Alive(pid int) bool { return !errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) }

// WantGone fails the test if one of these processes of its job still exists, and kills it.
func WantGone(t testing.TB, pids []int) {
	t.Helper()
	for i, pid := range pids {
		if Alive(pid) {
			t.Errorf("process %d of %v lives on", i, pids)
			syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}
