//go:build unix

package lock

import (
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"fencepost/cmd/fencepost/internal/stream"
)

const (
	// terminalPoll is how often we look who has the terminal. A shell's fg sends no signal to a job that runs.
	terminalPoll = 100 * time.Millisecond
	// resumePolls is for how long after Ctrl-Z a group is continued again and again. Programs
	// such as less catch the signal, restore the terminal, and only then stop themselves.
	resumePolls = 20
)

// A terminal is our controlling terminal. Two process groups share it: the command's, and
// ours with the rest of the pipeline. The kernel stops a group that uses the terminal from
// the background; we then give it the foreground and continue it.
//
// nil is no terminal, and the methods that are not marked do nothing.
type terminal struct {
	fd          int
	own, job    int          // process groups
	waiting     map[int]bool // the groups that are stopped until they get the foreground
	resuming    map[int]int  // the polls at which a group is still to be continued
	interrupted bool         // we have forwarded an INT or QUIT
}

func openControllingTerminal() *terminal {
	fd, err := syscall.Open("/dev/tty", syscall.O_RDONLY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	return &terminal{fd: fd, own: syscall.Getpgrp(), waiting: map[int]bool{}, resuming: map[int]int{}}
}

// foreground returns the process group that is in the foreground, or 0 after a hangup.
func (t *terminal) foreground() int {
	group, _ := unix.IoctlGetInt(t.fd, unix.TIOCGPGRP)
	return group
}

// offer has the command start in the foreground, unless a pager or a calling script may need it.
func (t *terminal) offer(attr *syscall.SysProcAttr) {
	if t == nil || t.foreground() != t.own {
		return
	}
	alone := t.own == os.Getpid() && !slices.ContainsFunc([]*os.File{os.Stdin, os.Stdout, os.Stderr}, isPipe)
	if alone || stream.IsTerminal(os.Stdin) && stream.IsTerminal(os.Stdout) {
		attr.Foreground, attr.Ctty = true, t.fd
	}
}

func isPipe(f *os.File) bool {
	info, err := f.Stat()
	return err == nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0
}

// stopped handles the signal with which job control has stopped a group. t must not be nil.
func (t *terminal) stopped(group int, s syscall.Signal) {
	if s == syscall.SIGTSTP {
		t.resuming[group] = resumePolls
	} else {
		t.waiting[group] = true
	}
	t.poll()
}

// poll continues the groups that can go on. t must not be nil.
func (t *terminal) poll() {
	for _, group := range []int{t.own, t.job} {
		if t.resuming[group] > 0 {
			t.resuming[group]--
			syscall.Kill(-group, syscall.SIGCONT)
		}
		// Switch only between our two groups. While another has the terminal, such as the shell's, we must not take
		// it.
		if foreground := t.foreground(); t.waiting[group] && (foreground == t.own || foreground == t.job) {
			t.waiting[group] = false
			setTerminalGroup(t.fd, group)
			syscall.Kill(-group, syscall.SIGCONT)
		}
	}
}

// takeBack is for when the job has ended, the command with this status. A Ctrl-C that ended
// it would have reached our group, too, if the command had not stood in front: a
// script that runs us shall end as well.
func (t *terminal) takeBack(s syscall.WaitStatus) {
	if t == nil {
		return
	}
	signal.Ignore(syscall.SIGTTOU) // our last messages may come from the background
	foreground := t.foreground()
	// Do nothing after a hangup. Also leave the terminal to a group other than the job's, as long as that group exists
	// (signal 0 tests that).
	if foreground <= 0 || foreground != t.job && syscall.Kill(-foreground, 0) != syscall.ESRCH {
		return
	}
	setTerminalGroup(t.fd, t.own)
	syscall.Kill(-t.own, syscall.SIGCONT) // somebody may have been waiting for it
	if !t.interrupted && s.Signaled() && (s.Signal() == syscall.SIGINT || s.Signal() == syscall.SIGQUIT) {
		syscall.Kill(-t.own, s.Signal()) // we have asked to be told of it ourselves
	}
}

func setTerminalGroup(fd, group int) {
	// Without the foreground a command still runs; there is nobody to tell.
	inBackground(func() { unix.IoctlSetPointerInt(fd, unix.TIOCSPGRP, group) })
}
