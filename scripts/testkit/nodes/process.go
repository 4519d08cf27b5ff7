package nodes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"time"
)

// exitTimeout is how long a process may take to exit after SIGTERM or SIGKILL.
const exitTimeout = 15 * time.Second

// A Process is a child that can be started again after it has exited. On Linux it dies with
// its parent. Its methods are safe for concurrent use, except that starts must not overlap.
type Process struct {
	Name string
	Log  string // the file to which stdout and stderr are appended
	// OnCrash, if set, is called when the process exits without Kill, Terminate or AllowExit.
	OnCrash func(*os.ProcessState)

	latest atomic.Pointer[run] // nil: never started
}

// A run is a process from one start to its exit.
type run struct {
	cmd     *exec.Cmd
	mayExit atomic.Bool
	exited  chan struct{}
}

// Launch starts cmd, and does not wait for it. Signals go to its pid, so a wrapper must exec
// the program. Output that cmd does not direct elsewhere goes to the log.
// With mayExit, AllowExit holds from the first instant.
func (p *Process) Launch(cmd *exec.Cmd, mayExit bool) error {
	if p.Running() {
		return fmt.Errorf("starting %s: it is running", p.Name)
	}
	log, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	if cmd.Stdout == nil {
		cmd.Stdout = log
	}
	if cmd.Stderr == nil {
		cmd.Stderr = log
	}
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	DieWithParent(cmd.SysProcAttr)
	r := &run{cmd: cmd, exited: make(chan struct{})}
	r.mayExit.Store(mayExit)
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("starting %s: %w", p.Name, err)
	}
	p.latest.Store(r)
	go func() {
		cmd.Wait() // the result is in ProcessState
		if !r.mayExit.Load() && p.OnCrash != nil {
			p.OnCrash(cmd.ProcessState)
		}
		close(r.exited)
	}()
	return nil
}

// ExitState tells how the latest run ended. It is nil while it runs, and before the first start.
func (p *Process) ExitState() *os.ProcessState {
	if r := p.latest.Load(); r != nil && r.ended() {
		return r.cmd.ProcessState
	}
	return nil
}

func (r *run) ended() bool {
	select {
	case <-r.exited:
		return true
	default:
		return false
	}
}

// Running reports whether the process exists. A paused one does.
func (p *Process) Running() bool { return p.PID() != 0 }

// PID is 0 if the process is not running.
func (p *Process) PID() int {
	if r := p.latest.Load(); r != nil && !r.ended() {
		return r.cmd.Process.Pid
	}
	return 0
}

// AllowExit says that it is no crash if the current run ends by itself.
func (p *Process) AllowExit() {
	if r := p.latest.Load(); r != nil {
		r.mayExit.Store(true)
	}
}

// Signal sends a signal, and does not wait for its effect. It never reaches another process
// that has reused the pid.
func (p *Process) Signal(s syscall.Signal) error {
	r := p.latest.Load()
	if r == nil {
		return fmt.Errorf("signalling %s: it was never started: %w", p.Name, os.ErrProcessDone)
	}
	if s == syscall.SIGKILL || s == syscall.SIGTERM {
		r.mayExit.Store(true)
	}
	if err := r.cmd.Process.Signal(s); err != nil {
		return fmt.Errorf("signalling %s: %w", p.Name, err)
	}
	return nil
}

// WaitExit waits until the process is not running.
func (p *Process) WaitExit(timeout time.Duration) error {
	r := p.latest.Load()
	if r == nil {
		return nil
	}
	select {
	case <-r.exited:
		return nil
	case <-time.After(timeout):
		return fmt.Errorf("%s is still running after %s", p.Name, timeout)
	}
}

// Kill sends SIGKILL and waits for the exit. It is no error if the process is not running.
func (p *Process) Kill() error {
	if err := p.Signal(syscall.SIGKILL); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return p.WaitExit(exitTimeout)
}

// Terminate sends SIGTERM and waits for the exit. If that takes too long, it kills the process
// and returns an error.
func (p *Process) Terminate() error {
	if !p.Running() {
		return nil
	}
	errTerm := p.Signal(syscall.SIGTERM)
	p.Signal(syscall.SIGCONT) // a paused process has to wake up to exit; any other may be gone already
	if err := p.WaitExit(exitTimeout); err != nil {
		return errors.Join(errTerm, err, p.Kill())
	}
	return nil
}

// Pause sends SIGSTOP. On Linux it waits until all threads have stopped.
func (p *Process) Pause(ctx context.Context) error {
	if err := p.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	for !stopped(p.PID()) {
		if !p.Running() || !sleep(ctx, time.Millisecond) {
			return fmt.Errorf("pausing %s: it has exited, or did not stop in time", p.Name)
		}
	}
	return nil
}

// Resume sends SIGCONT.
func (p *Process) Resume() error { return p.Signal(syscall.SIGCONT) }

// Logs returns the output of all runs so far.
func (p *Process) Logs() string {
	text, _ := os.ReadFile(p.Log) // missing before the first start
	return string(text)
}

// LogTail returns the end of Logs, for error messages.
func (p *Process) LogTail() string {
	text := p.Logs()
	return text[max(0, len(text)-4000):]
}

// sleep returns false if the context ended first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
