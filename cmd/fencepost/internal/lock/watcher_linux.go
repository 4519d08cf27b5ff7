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

// A lock that is killed or stopped can't kill its job. So it starts a second process, the watcher, which does that
// instead. The watcher waits for one of two events: lock's end of a socket (the link) closes, or a timer expires that
// lock postpones at each renewal. This file is lock's side. The watcher's own code starts at RunWatcher.

const (
	// The watcher kills the job a twentieth of the TTL after the lease's deadline. That is later than lock's own KILL,
	// and halfway to the moment at which somebody else can get the lease.
	watcherLagDivisor = 20
	// rearmEvery is how often we set the watcher's timer even without hearing of a renewal, because the client may
	// skip a call of its renewal hook.
	rearmEvery = time.Second
	// startTick is the resolution of a process's start time in /proc.
	startTick = 10 * time.Millisecond
)

// A watcher is lock's handle on the watcher process. A nil *watcher means that there is no such process.
//
// Its methods are called by the goroutine that reaps our children.
type watcher struct {
	lease    heldLease
	renewed  <-chan struct{} // receives a value when the lease has been renewed
	warnings io.Writer

	mark jobMark   // a random number that the job's processes inherit, by which the watcher finds them; 0 if none
	id   processID // the watcher's pid and start time; zero if it has not started, or has been reaped
	// link is our end of a socket. The watcher sees it close when we die, and sends a byte before it kills.
	link int
	// timer is a timerfd that we share with the watcher, which waits for it to expire. We don't send deadlines as
	// messages, because a new deadline could queue behind an old one. Setting the timer replaces the old deadline.
	timer   int
	cleanUp func() // stops followLease, and closes link and timer; nil if they are not open
	fired   bool   // whether the watcher's byte has arrived on link
}

// newWatcher returns a watcher that has not started yet, or nil if none is needed.
func newWatcher(l heldLease, renewed <-chan struct{}, warnings io.Writer) *watcher {
	if os.Getpid() == 1 { // when process 1 dies, the kernel kills everything in its PID namespace
		return nil
	}
	return &watcher{lease: l, renewed: renewed, warnings: warnings}
}

// startWithJobMark chooses the job's mark, and calls start. The process that start creates inherits the mark.
func (w *watcher) startWithJobMark(start func()) {
	if w == nil {
		start()
		return
	}
	w.mark = markChildren(start)
}

// start starts the watcher process, and prints a warning if that fails. command is the command's pid. The command
// must not have been reaped yet.
func (w *watcher) start(command int, tree *processTree) {
	if w == nil {
		return
	}
	if err := w.launch(command, tree); err != nil {
		w.warn(fmt.Sprintf("could not start (%v)", err))
	}
}

// launch does the work of start. pid is the command's. tree lists lock's descendants, and is nil if /proc can't be
// used. launch tells tree which process is the watcher, so that it isn't taken for a part of the job.
func (w *watcher) launch(pid int, tree *processTree) error {
	command, ok := readProcess(pid)
	if tree == nil || !ok {
		return errors.New("/proc does not show our processes")
	}
	session, err := unix.Getsid(0)
	if err != nil {
		return err
	}
	watcherEnd, err := w.openLinkAndTimer()
	if err != nil {
		return err
	}
	defer unix.Close(watcherEnd)
	closeAllOnExec()
	args := watchedJob{command: command.processID, session: session, mark: w.mark}.args()
	err = w.spawn(args, watcherEnd)
	// The systemd recipe in docs/guide/recipes.md finds the command as lock's oldest child, with pgrep --oldest. Among
	// children with the same start time, pgrep picks the lowest pid. So if the watcher has the command's start time and
	// a lower pid, kill it, and start it again one tick later.
	if err == nil && w.id.started == command.started && w.id.pid < pid {
		w.kill()
		<-time.After(startTick)
		err = w.spawn(args, watcherEnd)
	}
	tree.watcher = w.id
	return err
}

// openLinkAndTimer creates the link and the timer, and starts a goroutine that keeps the timer up to date. It returns
// the watcher's end of the link.
func (w *watcher) openLinkAndTimer() (watcherEnd int, err error) {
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

// spawn starts this program again as the watcher process, in a session of its own.
func (w *watcher) spawn(args []string, link int) error {
	attr := &syscall.ProcAttr{
		Dir: "/",
		Env: []string{"GOMAXPROCS=1"},
		// The link and the timer become the watcher's descriptors 0 and 1. The Go runtime expects three open
		// descriptors, so the timer is also passed as 2.
		Files: []uintptr{watcherLink: uintptr(link), watcherTimer: uintptr(w.timer), 2: uintptr(w.timer)},
		Sys:   &syscall.SysProcAttr{Setsid: true},
	}
	pid, err := syscall.ForkExec("/proc/self/exe", args, attr) // this works even if the program's file has been replaced
	if err != nil {
		return err
	}
	p, _ := readProcess(pid) // the process stays in /proc until we reap it
	w.id = processID{pid, p.started}
	return nil
}

// closeAllOnExec keeps later children from inheriting the extra descriptors that lock got from its caller.
func closeAllOnExec() {
	entries, _ := os.ReadDir("/proc/self/fd")
	for _, e := range entries {
		if fd, err := strconv.Atoi(e.Name()); err == nil && fd > unix.Stderr {
			syscall.CloseOnExec(fd)
		}
	}
}

// followLease moves the timer whenever the lease's deadline moves, until the lease is lost or ctx is done.
func (w *watcher) followLease(ctx context.Context) {
	for again := time.Tick(rearmEvery); ; {
		select {
		case <-w.renewed:
		case <-again:
		case <-w.lease.Lost():
			// A loss before the deadline was reported by the cluster. lock then sends TERM, and KILL after the short
			// clusterLossKillDelay. The watcher must not kill the job before that, so allow twice that delay.
			if time.Until(w.lease.Deadline()) > 0 {
				w.arm(2 * clusterLossKillDelay)
			}
			return
		case <-ctx.Done():
			return
		}
		w.arm(0)
	}
}

// arm sets the timer to expire shortly after the lease's deadline, but no sooner than atLeast from now. Pass 0 for no
// such minimum.
func (w *watcher) arm(atLeast time.Duration) {
	left := time.Until(w.lease.Deadline()) + w.lease.TTL()/watcherLagDivisor
	left = max(left, atLeast, time.Nanosecond) // zero would disarm the timer
	setting := unix.ItimerSpec{Value: unix.NsecToTimespec(left.Nanoseconds())}
	unix.TimerfdSettime(w.timer, 0, &setting, nil) // it fails only for invalid arguments
}

// reaped must be called for each child that lock reaps. It warns if that child is the watcher, unless the watcher
// exited after killing the job.
func (w *watcher) reaped(pid int, status syscall.WaitStatus) {
	if !w.isRunning() || pid != w.id.pid {
		return
	}
	w.id = processID{}
	switch {
	case w.hasFired(): // the expected exit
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

// hasFired reports whether the watcher has begun to kill the job.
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

// dismiss kills the watcher process, and only then closes the link, so that the watcher doesn't kill the job. It is
// safe to call more than once.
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

// kill kills and reaps the watcher process. Its pid can't have been reused, because only we reap it.
func (w *watcher) kill() {
	syscall.Kill(w.id.pid, syscall.SIGKILL)
	_, err := syscall.Wait4(w.id.pid, nil, 0, nil)
	for err == syscall.EINTR {
		_, err = syscall.Wait4(w.id.pid, nil, 0, nil)
	}
	w.id = processID{}
}
