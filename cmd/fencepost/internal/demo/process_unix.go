//go:build unix

package demo

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"fencepost/cmd/fencepost/internal/lock"
)

// ownGroup returns attributes that put a child into a process group of its own and, on Linux, kill it when the demo
// dies.
func ownGroup() *syscall.SysProcAttr {
	attr := &syscall.SysProcAttr{Setpgid: true}
	lock.DieWithParent(attr)
	return attr
}

// stop sends SIGSTOP, and waits until the process has stopped.
func (p *child) stop(ctx context.Context) error {
	if err := p.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		return fmt.Errorf("stop process %d: %w", p.pid(), err)
	}
	for {
		var s syscall.WaitStatus
		// Ask, without blocking (WNOHANG), whether the process has stopped (WUNTRACED).
		pid, err := syscall.Wait4(p.pid(), &s, syscall.WUNTRACED|syscall.WNOHANG, nil)
		if err == nil && pid == p.pid() && s.Stopped() {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("stop process %d: %w", p.pid(), context.Cause(ctx))
		case <-time.After(time.Millisecond):
		}
	}
}

// wake continues a stopped process.
func (p *child) wake() error {
	if err := p.cmd.Process.Signal(syscall.SIGCONT); err != nil {
		return fmt.Errorf("wake process %d: %w", p.pid(), err)
	}
	return nil
}
