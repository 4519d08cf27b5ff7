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

// maxKillRounds limits how often we list and kill the processes of a job that keeps forking.
const maxKillRounds = 100

// A group starts, signals and reaps the processes of a job: the command's process group and, on Linux, all other
// descendants. Its methods are not safe for concurrent use.
//
// On Linux, lock adopts the job's orphans: a process whose parent has died becomes our child, and we must reap it. lock
// may also have inherited children from before the job started. Those are not part of the job.
type group struct {
	id                int                     // the command's pid, which is also the id of its process group
	tree              *processTree            // nil if descendants outside the process group can't be found
	watcher           *watcher                // nil if there is no watcher process
	terminal          *terminal               // nil if lock has no controlling terminal
	jobControlSignals <-chan os.Signal        // receives the job control signals that would have stopped lock
	crashSignals      <-chan os.Signal        // receives the signals that would have crashed lock, leaving grandchildren running
	exited            chan syscall.WaitStatus // receives the command's exit status, once
	stopped           chan syscall.Signal     // receives each signal that stops the command itself
	groupGone         bool                    // whether the process group was found empty, after which its id may be reused
}

// startGroup starts a command in a new process group, with our stdin, stdout and stderr, and then starts its watcher
// w. Call it only once in a process, because it reaps all of the process's children.
func startGroup(path string, argv, env []string, w *watcher) (*group, error) {
	g := &group{
		tree: adoptOrphans(), watcher: w, terminal: openControllingTerminal(),
		jobControlSignals: catchSuspension(), crashSignals: catchSignals(crashSignals()...),
		exited: make(chan syscall.WaitStatus, 1), stopped: make(chan syscall.Signal, 1),
	}
	attr := &os.ProcAttr{Env: env, Files: []*os.File{os.Stdin, os.Stdout, os.Stderr}, Sys: &syscall.SysProcAttr{Setpgid: true}}
	DieWithParent(attr.Sys)
	g.terminal.offerForeground(attr.Sys)
	started := make(chan error, 1)
	go func() {
		// DieWithParent kills the command when the thread that started it exits. So this thread must stay alive, and
		// do nothing else, until the command has exited.
		runtime.LockOSThread()
		var p *os.Process
		var err error
		w.startWithJobMark(func() { p, err = startProgram(path, argv, attr) })
		if err != nil {
			started <- err
			return
		}
		g.id = p.Pid
		p.Release() // reap calls wait4 directly, to see the command stop and to reap orphans
		w.start(g.id, g.tree)
		started <- nil
		g.reap()
	}()
	if err := <-started; err != nil {
		var noStatus syscall.WaitStatus
		g.terminal.takeBack(noStatus)
		return nil, err
	}
	ignoreReservedSignals()
	if g.terminal != nil {
		g.terminal.jobGroup = g.id
	}
	return g, nil
}

// startProgram starts the program at path. Like execvp, it runs a script without "#!" with the shell.
func startProgram(path string, argv []string, attr *os.ProcAttr) (*os.Process, error) {
	p, err := os.StartProcess(path, argv, attr)
	if err == nil {
		return p, nil
	}
	line, readable := firstLine(path)
	switch {
	// Like the shells, take a file with a NUL byte for a binary of another system, and not for a script.
	case errors.Is(err, syscall.ENOEXEC) && readable && !strings.Contains(line, "\x00"):
		return os.StartProcess("/bin/sh", append([]string{"sh", "--", path}, argv[1:]...), attr)
	case errors.Is(err, syscall.ENOENT) && strings.HasPrefix(line, "#!"):
		return nil, fmt.Errorf("%w: check the interpreter in its first line, %q", err, line)
	}
	return nil, err
}

// firstLine returns up to 128 bytes of a file's first line, and whether the file could be opened.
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

// reap waits until the command exits, and sends its status to g.exited. Meanwhile it reports the command's stops to
// g.stopped, and reaps our other children: the job's orphans, and the watcher.
func (g *group) reap() {
	for {
		var s syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &s, syscall.WUNTRACED, nil)
		switch {
		case err == syscall.EINTR:
		case err != nil: // this should be impossible; report a failure rather than hang
			g.exited <- syscall.WaitStatus(exit.Refused << 8) // the wait status of a process that has exited with 1
			return
		case pid != g.id: // an orphan, or the watcher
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

// signal sends s to the command's process group. KILL, TERM, INT and QUIT also go to the descendants outside that
// group. It fails if we may not signal one of the processes, such as a sudo.
func (g *group) signal(s syscall.Signal) error {
	switch s {
	case syscall.SIGKILL:
		return g.kill()
	case syscall.SIGTERM, syscall.SIGINT, syscall.SIGQUIT:
		// List the descendants before signalling. A parent that dies of the signal passes its children to us, which
		// would disturb a listing in progress.
		// Leave out the group's members, and the supervised processes, to which a nested lock forwards the signal.
		others := slices.DeleteFunc(g.tree.descendants(), func(p descendant) bool { return p.group == g.id || p.supervised })
		err := g.signalGroup(s)
		g.signalGroup(syscall.SIGCONT) // a stopped process handles the signal only once it continues
		for _, p := range others {
			err = cmp.Or(err, sendSignal(p.pid, s))
			sendSignal(p.pid, syscall.SIGCONT)
		}
		return err
	case syscall.SIGHUP:
		defer g.signalGroup(syscall.SIGCONT) // after the HUP, so that stopped processes handle it
	}
	return g.signalGroup(s)
}

// kill sends KILL to all descendants, and then to those that they forked meanwhile.
func (g *group) kill() error {
	err := g.signalGroup(syscall.SIGKILL)
	killed := map[int]bool{}
	for range maxKillRounds {
		found := slices.DeleteFunc(g.tree.descendants(), func(p descendant) bool { return killed[p.pid] })
		if len(found) == 0 {
			break
		}
		for _, target := range killTargets(found) {
			sendErr := sendSignal(target, syscall.SIGKILL)
			if target > 0 { // a group's error is left out, since each member also gets a KILL of its own
				killed[target] = true
				err = cmp.Or(err, sendErr)
			}
		}
	}
	return err
}

// killTargets returns what to pass to kill(2) for these processes, in their order: their pids, and the negated ids of
// the groups that the job has created. A concurrent fork can't escape the KILL of a whole group.
//
// Each group appears only once. The kernel visits all its members for each signal, and a job that keeps forking can
// leave hundreds of zombies in it.
func killTargets(processes []descendant) []int {
	var targets []int
	listedGroups := map[int]bool{}
	for _, p := range processes {
		jobCreatedGroup := p.group == p.pid || p.daemon
		// Ids up to 1 are left out, because kill(2) gives 0 and -1 other meanings.
		if p.group > 1 && jobCreatedGroup && !listedGroups[p.group] {
			listedGroups[p.group] = true
			targets = append(targets, -p.group)
		}
		targets = append(targets, p.pid)
	}
	return targets
}

func (g *group) signalGroup(s syscall.Signal) error {
	if g.groupGone {
		return nil // the kernel may have reused the group's id
	}
	return sendSignal(-g.id, s)
}

// sendSignal calls kill(2). It returns no error if the process has already exited.
func sendSignal(pid int, s syscall.Signal) error {
	if err := syscall.Kill(pid, s); err != syscall.ESRCH {
		return err
	}
	return nil
}

// processGroupExists probes a process group with signal 0, which delivers nothing.
func processGroupExists(id int) bool { return syscall.Kill(-id, 0) != syscall.ESRCH }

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

// empty reports whether all processes of the job have exited. Call it only after the command itself has been reaped. If
// only the watcher is left, empty dismisses it: it kills the watcher, which has nothing left to watch.
func (g *group) empty() bool {
	childless := g.reapOrphans()
	g.groupGone = g.groupGone || !processGroupExists(g.id)
	if !g.groupGone {
		return false
	}
	if g.watcher.isRunning() {
		if g.tree.jobHasProcesses() {
			return false
		}
		g.watcher.dismiss()
		childless = g.reapOrphans() // ask the kernel too, since /proc may hide the processes of other users
	}
	// The job is gone if lock has no children left, or only inherited ones.
	return childless || g.tree.onlyInherited()
}

// reapOrphans reaps the children that have exited, which would otherwise stay in the process group as zombies. It
// reports whether lock has no children left.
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
