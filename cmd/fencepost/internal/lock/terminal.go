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
	// terminalPoll is how often we check which process group is in the foreground. We must poll, because a shell's fg
	// sends no signal to a job that is running.
	terminalPoll = 100 * time.Millisecond
	// After Ctrl-Z, a group gets CONT at each of the next resumePolls polls. One CONT is not enough: programs such as
	// less catch the signal, restore the terminal, and only then stop themselves.
	resumePolls = 20
)

// A terminal is our controlling terminal. Two process groups share it: the command's, and ours, which includes the
// rest of the shell's pipeline. The kernel stops a group that uses the terminal from the background. We then move
// that group to the foreground and continue it.
//
// A nil *terminal means that there is no terminal. Only offerForeground and takeBack accept nil, and then do nothing.
type terminal struct {
	fd                 int
	ownGroup, jobGroup int          // the ids of our process group and the command's
	waiting            map[int]bool // the groups that are stopped until they get the foreground
	resuming           map[int]int  // for each group, how many more times it gets CONT, once per poll
	// forwardedInterrupt is true if lock has received an INT or QUIT, and has forwarded it to the job.
	forwardedInterrupt bool
}

// openControllingTerminal returns nil if lock has no controlling terminal.
func openControllingTerminal() *terminal {
	fd, err := syscall.Open("/dev/tty", syscall.O_RDONLY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	if err != nil {
		return nil
	}
	return &terminal{fd: fd, ownGroup: syscall.Getpgrp(), waiting: map[int]bool{}, resuming: map[int]int{}}
}

// foreground returns the process group that is in the foreground, or 0 after a hangup.
func (t *terminal) foreground() int {
	group, _ := unix.IoctlGetInt(t.fd, unix.TIOCGPGRP)
	return group
}

// offerForeground sets attr so that the command starts in the foreground, in two cases: if lock is alone in its process
// group, or if both stdin and stdout are the terminal. Otherwise another process of our group may need the terminal,
// such as a pager or a calling script. offerForeground does nothing if lock itself is in the background.
func (t *terminal) offerForeground(attr *syscall.SysProcAttr) {
	if t == nil || t.foreground() != t.ownGroup {
		return
	}
	// If lock leads its group and is in no pipeline, no other process shares the group.
	alone := t.ownGroup == os.Getpid() && !slices.ContainsFunc([]*os.File{os.Stdin, os.Stdout, os.Stderr}, isPipe)
	if alone || stream.IsTerminal(os.Stdin) && stream.IsTerminal(os.Stdout) {
		attr.Foreground, attr.Ctty = true, t.fd
	}
}

func isPipe(f *os.File) bool {
	info, err := f.Stat()
	return err == nil && info.Mode()&(os.ModeNamedPipe|os.ModeSocket) != 0
}

// handleStop handles a group that job control has stopped with signal s. After Ctrl-Z (TSTP), the group is simply
// continued. Any other signal means that it needs the foreground.
func (t *terminal) handleStop(group int, s syscall.Signal) {
	if s == syscall.SIGTSTP {
		t.resuming[group] = resumePolls
	} else {
		t.waiting[group] = true
	}
	t.poll()
}

// poll continues the groups that were suspended, and moves a group that waits for the terminal to the foreground.
func (t *terminal) poll() {
	for _, group := range []int{t.ownGroup, t.jobGroup} {
		if t.resuming[group] > 0 {
			t.resuming[group]--
			syscall.Kill(-group, syscall.SIGCONT)
		}
		// Switch only between our two groups. While another has the terminal, such as the shell's, we must not take
		// it.
		if foreground := t.foreground(); t.waiting[group] && (foreground == t.ownGroup || foreground == t.jobGroup) {
			t.waiting[group] = false
			setTerminalGroup(t.fd, group)
			syscall.Kill(-group, syscall.SIGCONT)
		}
	}
}

// takeBack returns the terminal to our process group after the job has exited. s is the command's exit status.
//
// Ctrl-C reaches only the group in the foreground. So if it has killed the command, a script that runs lock has not
// received the signal. takeBack then sends it to our own group, so that the script is interrupted too.
func (t *terminal) takeBack(s syscall.WaitStatus) {
	if t == nil {
		return
	}
	signal.Ignore(syscall.SIGTTOU) // our last messages may come from the background
	foreground := t.foreground()
	if hungUp := foreground <= 0; hungUp {
		return
	}
	if foreground != t.jobGroup && processGroupExists(foreground) { // another group, such as the shell's, keeps the terminal
		return
	}
	setTerminalGroup(t.fd, t.ownGroup)
	syscall.Kill(-t.ownGroup, syscall.SIGCONT) // a process of our group may have been waiting for the terminal
	diedOfInterrupt := s.Signaled() && (s.Signal() == syscall.SIGINT || s.Signal() == syscall.SIGQUIT)
	fromKeyboard := diedOfInterrupt && !t.forwardedInterrupt
	if fromKeyboard {
		syscall.Kill(-t.ownGroup, s.Signal()) // lock itself catches this signal, and survives
	}
}

// setTerminalGroup moves a process group to the foreground.
func setTerminalGroup(fd, group int) {
	// Errors are ignored: the command still runs without the foreground.
	withoutSIGTTOU(func() { unix.IoctlSetPointerInt(fd, unix.TIOCSPGRP, group) })
}
