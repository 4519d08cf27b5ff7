//go:build linux

package testbed

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// SyncCalls are what waits for the disk.
const SyncCalls = "fdatasync,fsync"

// A Tracer is an strace at a process, which makes some of its system calls fail or
// take long, until it is detached or the process ends.
type Tracer struct {
	cmd    *exec.Cmd
	calls  string // file with a line for each call that was tampered with
	mark   string // that such a line has
	exited chan struct{}
}

const (
	attachBound = 15 * time.Second
	// detachBound is short: an strace that delays a call does so to the end.
	detachBound = 2 * time.Second
)

// Tamper attaches to a node and injects, in strace's language: "error=EIO", of calls
// separated by commas. mark is the word that strace adds to the calls that it hits.
func Tamper(ctx context.Context, n *Node, calls, inject, mark string) (*Tracer, error) {
	if err := Need("strace", "strace"); err != nil {
		return nil, err
	}
	pid := n.PID()
	if pid == 0 {
		return nil, ErrBusy
	}
	said, err := os.CreateTemp(filepath.Dir(n.Log), n.Name+"-strace-*.log")
	if err != nil {
		return nil, err
	}
	defer said.Close()
	t := &Tracer{calls: said.Name() + ".calls", mark: mark, exited: make(chan struct{})}
	t.cmd = exec.Command("strace", "-f", "-o", t.calls, "-p", fmt.Sprint(pid), "-e", "trace="+calls, "-e", "inject="+calls+":"+inject)
	t.cmd.Stderr = said
	// When it ends, however, the process goes on as if it had not been there.
	t.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := t.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		t.cmd.Wait() // what it has said tells
		close(t.exited)
	}()
	for end := time.Now().Add(attachBound); ; {
		b, err := os.ReadFile(said.Name())
		if err == nil && strings.Contains(string(b), " attached") {
			return t, nil
		}
		select {
		case <-t.exited:
			return nil, fmt.Errorf("strace of %s: %s", n.Name, strings.TrimSpace(string(b)))
		default:
		}
		if err = Sleep(ctx, 10*time.Millisecond); err == nil && time.Now().After(end) {
			err = fmt.Errorf("strace did not attach to %s within %s", n.Name, attachBound)
		}
		if err != nil {
			return nil, errors.Join(err, t.Detach())
		}
	}
}

// Hits is how many calls it has tampered with, as far as strace has written them: one
// that is under way counts if unfinished has come, too.
func (t *Tracer) Hits() (finished, begun int) {
	b, err := os.ReadFile(t.calls)
	if err != nil {
		return 0, 0
	}
	for line := range strings.Lines(string(b)) {
		if strings.Contains(line, t.mark) {
			finished++
		}
		if strings.Contains(line, "(") && !strings.Contains(line, "resumed>") {
			begun++
		}
	}
	return finished, begun
}

// Detach leaves the process alone again. It may be called again.
func (t *Tracer) Detach() error {
	for _, by := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		t.cmd.Process.Signal(by)
		select {
		case <-t.exited:
			return nil
		case <-time.After(detachBound):
		}
	}
	return errors.New("strace does not end")
}
