//go:build unix && !linux

package lock

import (
	"io"
	"syscall"
)

// A watcher is lock's handle on the watcher process, which exists only on Linux. Here, newWatcher returns nil, and the
// methods do nothing. Only startWithJobMark still calls its argument, which starts the command.
type watcher struct{}

// RunWatcher does nothing: only on Linux does a job have a watcher.
func RunWatcher() {}

func newWatcher(heldLease, <-chan struct{}, io.Writer) *watcher { return nil }

func (*watcher) startWithJobMark(start func())  { start() }
func (*watcher) start(int, *processTree)        {}
func (*watcher) reaped(int, syscall.WaitStatus) {}
func (*watcher) isRunning() bool                { return false }
func (*watcher) hasFired() bool                 { return false }
func (*watcher) dismiss()                       {}
