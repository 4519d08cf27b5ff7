package lock

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// watcherLagParts: the watcher's KILL is due this part of the TTL after the lease's deadline.
	// That is after our own KILL, and halfway to when somebody else can get the lease.
	watcherLagParts = 20
	// rearmEvery is how often the watcher's timer is set without a renewal, since the client may skip a hook.
	rearmEvery = time.Second
	// startTick is the resolution of a process's start time in /proc.
	startTick = 10 * time.Millisecond
)

// A watcher is our side of a second process, which kills the job if we are killed, or stopped
// beyond the lease's deadline. [RunWatcher] is the other side. nil is no watcher.
//
// The goroutine that reaps our children calls its methods.
type watcher struct {
	lease    heldLease
	renewed  <-chan struct{}
	warnings io.Writer

	mark jobMark
	id   processID // zero if it has not started, or has been reaped
	// link is our end of a socket. The watcher sees it close when we die, and sends a byte before it kills.
	link int
	// timer is a timerfd that the watcher waits for. Unlike a message, a new deadline can't queue behind an old one.
	timer   int
	cleanUp func() // nil if there is nothing to clean up
	fired   bool
}

func newWatcher(l heldLease, renewed <-chan struct{}, warnings io.Writer) *watcher {
	if os.Getpid() == 1 { // the kernel ends the PID namespace with us
		return nil
	}
	return &watcher{lease: l, renewed: renewed, warnings: warnings}
}

// markJob calls start, and marks the process that it starts as the job's.
func (w *watcher) markJob(start func()) {
	if w == nil {
		start()
		return
	}
	w.mark = markChildren(start)
}

// start starts the watcher of a command that has not been reaped, or warns.
func (w *watcher) start(command int, tree *processTree) {
	if w == nil {
		return
	}
	if err := w.launch(command, tree); err != nil {
		w.warn(fmt.Sprintf("could not start (%v)", err))
	}
}

func (w *watcher) launch(pid int, tree *processTree) error {
	command, ok := readProcess(pid)
	if tree == nil || !ok {
		return errors.New("/proc does not show our processes")
	}
	session, err := unix.Getsid(0)
	if err != nil {
		return err
	}
	watcherEnd, err := w.connect()
	if err != nil {
		return err
	}
	defer unix.Close(watcherEnd)
	closeAllOnExec()
	args := watchedJob{command: command.processID, session: session, mark: w.mark}.args()
	err = w.spawn(args, watcherEnd)
	// The recipes reload our oldest child. Among children of the same age, pgrep takes the lowest pid.
	if err == nil && w.id.started == command.started && w.id.pid < pid {
		w.kill()
		<-time.After(startTick)
		err = w.spawn(args, watcherEnd)
	}
	tree.watcher = w.id
	return err
}

// connect creates the link and the timer, and starts a goroutine that keeps the timer up to date. It returns the
// watcher's end of the link.
func (w *watcher) connect() (watcherEnd int, err error) {
	w.timer, err = unix.TimerfdCreate(unix.CLOCK_BOOTTIME, unix.TFD_CLOEXEC) // this clock runs while the machine sleeps
	if err != nil {
		return 0, os.NewSyscallError("timerfd_create", err)
	}
	ends, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		unix.Close(w.timer)
		return 0, os.NewSyscallError("socketpair", err)
	}
	w.link = ends[0]
	w.arm(0)
	ctx, cancel := context.WithCancel(context.Background())
	var following sync.WaitGroup
	following.Go(func() { w.followLease(ctx) })
	w.cleanUp = func() {
		cancel()
		following.Wait()
		unix.Close(w.timer)
		unix.Close(w.link)
	}
	return ends[1], nil
}

func (w *watcher) spawn(args []string, link int) error {
	attr := &syscall.ProcAttr{
		Dir:   "/",
		Env:   []string{"GOMAXPROCS=1"},
		Files: []uintptr{watcherLink: uintptr(link), watcherTimer: uintptr(w.timer), 2: uintptr(w.timer)}, // Go wants three
		Sys:   &syscall.SysProcAttr{Setsid: true},
	}
	pid, err := syscall.ForkExec("/proc/self/exe", args, attr) // also if the file has been replaced
	if err != nil {
		return err
	}
	p, _ := readProcess(pid) // it is there until we reap it
	w.id = processID{pid, p.started}
	return nil
}

// closeAllOnExec keeps the descriptors of our caller from the children that we start from now on.
func closeAllOnExec() {
	entries, _ := os.ReadDir("/proc/self/fd")
	for _, e := range entries {
		if fd, err := strconv.Atoi(e.Name()); err == nil && fd > unix.Stderr {
			syscall.CloseOnExec(fd)
		}
	}
}

func (w *watcher) followLease(ctx context.Context) {
	for again := time.Tick(rearmEvery); ; {
		select {
		case <-w.renewed:
		case <-again:
		case <-w.lease.Lost():
			if time.Until(w.lease.Deadline()) > 0 { // the cluster has ended it, so the job has its time after TERM
				w.arm(2 * clusterLossKillDelay)
			}
			return
		case <-ctx.Done():
			return
		}
		w.arm(0)
	}
}

// arm sets the timer by the lease's deadline, but to no less than atLeast from now.
func (w *watcher) arm(atLeast time.Duration) {
	left := time.Until(w.lease.Deadline()) + w.lease.TTL()/watcherLagParts
	left = max(left, atLeast, time.Nanosecond) // zero would switch it off
	setting := unix.ItimerSpec{Value: unix.NsecToTimespec(left.Nanoseconds())}
	unix.TimerfdSettime(w.timer, 0, &setting, nil) // it fails only for invalid arguments
}

// reaped is told of each child that has been reaped.
func (w *watcher) reaped(pid int, status syscall.WaitStatus) {
	if !w.isRunning() || pid != w.id.pid {
		return
	}
	w.id = processID{}
	switch {
	case w.hasFired():
	case status.Signaled():
		w.warn(fmt.Sprintf("was ended by signal %d", status.Signal()))
	default:
		w.warn(fmt.Sprintf("exited with %d", status.ExitStatus()))
	}
}

func (w *watcher) warn(what string) {
	say(w.warnings, "warning: the job's watcher %s, so the job can outlive a lock that is killed or stopped", what)
}

func (w *watcher) isRunning() bool { return w != nil && w.id.pid != 0 }

// hasFired says whether the watcher has begun to kill the job.
func (w *watcher) hasFired() bool {
	if w == nil {
		return false
	}
	if w.cleanUp != nil && !w.fired {
		n, _, _ := unix.Recvfrom(w.link, make([]byte, 1), unix.MSG_DONTWAIT)
		w.fired = n > 0
	}
	return w.fired
}

// dismiss ends the watcher, which then kills nothing. It may be called again.
func (w *watcher) dismiss() {
	if w == nil || w.cleanUp == nil {
		return
	}
	if w.isRunning() {
		w.kill()
	}
	w.fired = w.hasFired()
	w.cleanUp()
	w.cleanUp = nil
}

// kill kills and reaps the watcher. Its pid can't be another's, because only we reap it.
func (w *watcher) kill() {
	syscall.Kill(w.id.pid, syscall.SIGKILL)
	_, err := syscall.Wait4(w.id.pid, nil, 0, nil)
	for err == syscall.EINTR {
		_, err = syscall.Wait4(w.id.pid, nil, 0, nil)
	}
	w.id = processID{}
}
