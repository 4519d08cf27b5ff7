package lock

import (
	"fmt"
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// watcherName is the watcher's first argument, and its name in ps. "pkill fencepost" must not match it.
	watcherName = "job-watcher"
	// These are its descriptors.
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

// RunWatcher does nothing, unless lock has started this process as the watcher of its job.
// Then it waits until lock has died or the lease runs out, kills the job, and exits.
func RunWatcher() {
	if len(os.Args) != 2 || os.Args[0] != watcherName {
		return
	}
	signal.Ignore()
	ignoreReservedSignals()
	os.WriteFile("/proc/self/comm", []byte(watcherName), 0) // if this fails, the name is "exe"
	var job watchedJob
	if _, err := fmt.Sscan(os.Args[1], &job.command.pid, &job.command.started, &job.session, &job.mark); err != nil {
		os.Exit(2)
	}
	job.open()
	if err := awaitEnd(&job); err != nil {
		os.Exit(1)
	}
	unix.Write(watcherLink, []byte{1}) // for a lock that is only stopped
	job.freeze()
	job.kill()
	os.Exit(0)
}

// awaitEnd returns nil once lock has died, or its timer has expired.
func awaitEnd(job *watchedJob) error {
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
