package lock

import (
	"fmt"
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"
)

// This file is the main function of the watcher process. lock's side is in watcher_linux.go.
//
// A watchedJob is what the watcher knows about the job. lock passes its first fields as an argument: the command's pid
// and start time, lock's session id, and the job's mark, a random number that all its processes inherit.

const (
	// watcherName is the watcher's argv[0], and its name in ps. It doesn't contain "fencepost", so that the watcher
	// survives a "pkill fencepost", and can then kill the job.
	watcherName = "job-watcher"
	// These are the numbers of the two descriptors that the watcher inherits. watcherLink is a socket that closes when
	// lock dies. watcherTimer is a timer that expires shortly after the lease's deadline.
	watcherLink  = 0
	watcherTimer = 1
	// The interval at which the watcher lists the command's children grows from firstScanInterval to maxScanInterval.
	firstScanInterval = 10 * time.Millisecond
	maxScanInterval   = time.Second
)

// args returns the command line of the job's watcher.
func (j watchedJob) args() []string {
	return []string{watcherName, fmt.Sprint(j.command.pid, j.command.started, j.session, j.mark)}
}

// RunWatcher returns immediately, unless lock has started this process as the watcher of its job. In that case it
// waits until lock has died or the lease's deadline has passed, kills the job, and exits.
func RunWatcher() {
	if len(os.Args) != 2 || os.Args[0] != watcherName {
		return
	}
	signal.Ignore() // all signals
	ignoreReservedSignals()
	os.WriteFile("/proc/self/comm", []byte(watcherName), 0) // if this fails, the name is "exe"
	var job watchedJob
	if _, err := fmt.Sscan(os.Args[1], &job.command.pid, &job.command.started, &job.session, &job.mark); err != nil {
		os.Exit(2)
	}
	job.initOwnFields()
	if err := awaitLockDeathOrDeadline(&job); err != nil {
		os.Exit(1)
	}
	unix.Write(watcherLink, []byte{1}) // if lock is only stopped, this tells it later why the job was killed
	// First stop the processes quickly with SIGSTOP, because finding all of them for KILL can be slow.
	job.freeze()
	job.kill()
	os.Exit(0)
}

// awaitLockDeathOrDeadline returns nil once lock has died, or the timer has expired. Meanwhile it keeps a list of the
// command's children, so that they can still be found after the command has died.
func awaitLockDeathOrDeadline(job *watchedJob) error {
	events := []unix.PollFd{{Fd: watcherLink, Events: unix.POLLIN}, {Fd: watcherTimer, Events: unix.POLLIN}}
	for interval := firstScanInterval; ; interval = min(interval*3/2, maxScanInterval) {
		job.rememberChildren()
		ready, err := unix.Poll(events, int(interval.Milliseconds()))
		if ready > 0 {
			return nil
		}
		if err != nil && err != unix.EINTR {
			return err
		}
	}
}
