//go:build unix

package lock

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"fencepost/cmd/fencepost/internal/exit"
)

// maxKillRounds bounds the chase of processes that fork while they are being killed.
const maxKillRounds = 100

// A group is a command and whatever it starts: its process group and, on Linux, all
// other descendants. Its methods are for one goroutine.
type group struct {
	id        int
	tree      *processTree            // nil: descendants outside the process group can't be found
	watcher   *watcher                // nil: there is none
	terminal  *terminal               // nil: we have no controlling terminal
	suspended <-chan os.Signal        // the job control signals that would have stopped us
	crashing  <-chan os.Signal        // the signals that would have ended us, and left grandchildren running
	exited    chan syscall.WaitStatus // of the command itself, once
	stopped   chan syscall.Signal     // that the command itself was stopped by
	over      bool                    // nothing is left in the process group
}

// startGroup starts a command in a group of its own, with our stdin, stdout and
// stderr. It may be used once in a process: all children are reaped.
func startGroup(path string, argv, env []string, w *watcher) (*group, error) {
	g := &group{
		tree: adoptOrphans(), watcher: w, terminal: openControllingTerminal(),
		suspended: catchSuspension(), crashing: catchSignals(crashSignals()...),
		exited: make(chan syscall.WaitStatus, 1), stopped: make(chan syscall.Signal, 1),
	}
	attr := &os.ProcAttr{Env: env, Files: []*os.File{os.Stdin, os.Stdout, os.Stderr}, Sys: &syscall.SysProcAttr{Setpgid: true}}
	DieWithParent(attr.Sys)
	g.terminal.offer(attr.Sys)
	started := make(chan error, 1)
	go func() {
		// The kernel's "parent" whose death kills the command is this thread, so
		// it must live, and do nothing else, until the command has ended.
		runtime.LockOSThread()
		var p *os.Process
		var err error
		w.markJob(func() { p, err = startProgram(path, argv, attr) })
		if err != nil {
			started <- err
			return
		}
		g.id = p.Pid
		p.Release() // we wait ourselves, to see it stop and to reap orphans
		w.start(g.id, g.tree)
		started <- nil
		g.reap()
	}()
	if err := <-started; err != nil {
		g.terminal.takeBack(0)
		return nil, err
	}
	ignoreReservedSignals()
	if g.terminal != nil {
		g.terminal.job = g.id
	}
	return g, nil
}

// startProgram runs a script without "#!" with the shell, as execvp does.
func startProgram(path string, argv []string, attr *os.ProcAttr) (*os.Process, error) {
	p, err := os.StartProcess(path, argv, attr)
	if err == nil {
		return p, nil
	}
	line, readable := firstLine(path)
	switch {
	case errors.Is(err, syscall.ENOEXEC) && readable && !strings.Contains(line, "\x00"): // as shells tell text from a foreign program
		return os.StartProcess("/bin/sh", append([]string{"sh", "--", path}, argv[1:]...), attr)
	case errors.Is(err, syscall.ENOENT) && strings.HasPrefix(line, "#!"):
		return nil, fmt.Errorf("%w: check the interpreter in its first line, %q", err, line)
	}
	return nil, err
}

func firstLine(path string) (line string, readable bool) {
	f, err := os.Open(path)
	if err != nil {
		return "", false
	}
	defer f.Close()
	head := make([]byte, 128)
	n, _ := f.Read(head) // an empty file is a script, too
	line, _, _ = strings.Cut(string(head[:n]), "\n")
	return line, true
}

// reap waits for the command. Others that it sees are orphans from below it, and the watcher.
func (g *group) reap() {
	for {
		var s syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &s, syscall.WUNTRACED, nil)
		switch {
		case err == syscall.EINTR:
		case err != nil: // not ours to wait for: cannot be, and must not hang
			g.exited <- syscall.WaitStatus(exit.Refused << 8)
			return
		case pid != g.id:
			if !s.Stopped() {
				g.watcher.reaped(pid, s)
			}
		case s.Stopped():
			select {
			case g.stopped <- s.StopSignal():
			default:
			}
		default:
			g.exited <- s
			return
		}
	}
}

// signal sends to the command's process group. A signal that asks to end also goes to
// all other descendants. It fails if a process may not be signalled, such as a sudo.
func (g *group) signal(s syscall.Signal) error {
	switch s {
	case syscall.SIGKILL:
		return g.kill()
	case syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT:
		// Listed first: a parent that dies of the signal hands its children to us in the middle of a listing.
		others := slices.DeleteFunc(g.tree.descendants(), func(p descendant) bool { return p.group == g.id || p.supervised })
		err := g.signalGroup(s)
		g.signalGroup(syscall.SIGCONT) // a stopped process sees the signal only when it goes on
		for _, p := range others {
			err = cmp.Or(err, sendSignal(p.pid, s))
			sendSignal(p.pid, syscall.SIGCONT)
		}
		return err
	case syscall.SIGHUP:
		defer g.signalGroup(syscall.SIGCONT)
	}
	return g.signalGroup(s)
}

// kill sends KILL to all descendants, and then to those that they forked meanwhile.
func (g *group) kill() error {
	err := g.signalGroup(syscall.SIGKILL)
	killed := map[int]bool{}
	for range maxKillRounds {
		before := len(killed)
		for _, p := range g.tree.descendants() {
			if !killed[p.pid] {
				killed[p.pid] = true
				// The whole group, which a fork can't escape, if the job made that group.
				if p.group > 1 && (p.group == p.pid || p.daemon) {
					sendSignal(-p.group, syscall.SIGKILL)
				}
				err = cmp.Or(err, sendSignal(p.pid, syscall.SIGKILL))
			}
		}
		if len(killed) == before {
			break
		}
	}
	return err
}

func (g *group) signalGroup(s syscall.Signal) error {
	if g.over {
		return nil // the number may be another's by now
	}
	return sendSignal(-g.id, s)
}

// sendSignal is kill(2), for which a process that has ended is no error.
func sendSignal(pid int, s syscall.Signal) error {
	if err := syscall.Kill(pid, s); err != syscall.ESRCH {
		return err
	}
	return nil
}

// hasStoppedDescendant reports whether some descendant is stopped although the command itself is not.
func (g *group) hasStoppedDescendant() bool {
	found := false
	for _, p := range g.tree.descendants() {
		if p.stopped && p.pid == g.id {
			return false
		}
		found = found || p.stopped
	}
	return found
}

// empty says whether nothing of the job is left; for after the command itself has
// been reaped. It dismisses a watcher that has nothing left to watch.
func (g *group) empty() bool {
	childless := g.reapOrphans()
	g.over = g.over || syscall.Kill(-g.id, 0) == syscall.ESRCH
	if !g.over {
		return false
	}
	if g.watcher.isRunning() {
		if g.tree.jobHasProcesses() {
			return false
		}
		g.watcher.dismiss()
		childless = g.reapOrphans() // /proc may hide the processes of other users
	}
	return childless || g.tree.onlyInherited()
}

// reapOrphans reaps those that have ended, or they would be in the group for ever.
func (g *group) reapOrphans() (childless bool) {
	for {
		var s syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &s, syscall.WNOHANG, nil)
		if pid > 0 {
			g.watcher.reaped(pid, s)
		} else if err != syscall.EINTR {
			return err == syscall.ECHILD
		}
	}
}
