package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"fencepost/scripts/testkit/poll"
)

// Children returns the child processes of a process. It needs Linux.
func Children(pid int) (children []int) {
	lists, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid))
	for _, list := range lists {
		text, _ := os.ReadFile(list) // empty if the thread has ended
		for _, field := range strings.Fields(string(text)) {
			child, _ := strconv.Atoi(field)
			children = append(children, child)
		}
	}
	return children
}

// WatcherOf waits until the watcher of a lock is ready, and returns its pid. It needs Linux.
func WatcherOf(t testing.TB, lock int) (watcher int) {
	t.Helper()
	poll.Eventually(t, "lock has a watcher", func() bool {
		for _, watcher = range Children(lock) {
			if name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", watcher)); string(name) == "job-watcher\n" {
				return true
			}
		}
		return false
	})
	return watcher
}

// KillWatcher kills the job's watcher, so that the job can outlive lock.
func (l *Lock) KillWatcher() {
	l.t.Helper()
	watcher := WatcherOf(l.t, l.Cmd.Process.Pid)
	if err := syscall.Kill(watcher, syscall.SIGKILL); err != nil {
		l.t.Fatal(err)
	}
	poll.Eventually(l.t, "lock has reaped its watcher", func() bool { return !Alive(watcher) })
}
