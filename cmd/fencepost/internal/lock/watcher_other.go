//go:build unix && !linux

package lock

import (
	"io"
	"syscall"
)

// A watcher does nothing outside Linux.
type watcher struct{}

// RunWatcher does nothing: only on Linux does a job have a watcher.
func RunWatcher() {}

func newWatcher(heldLease, <-chan struct{}, io.Writer) *watcher { return nil }

func (*watcher) markJob(start func())           { start() }
func (*watcher) start(int, *processTree)        {}
func (*watcher) reaped(int, syscall.WaitStatus) {}
func (*watcher) isRunning() bool                { return false }
func (*watcher) hasFired() bool                 { return false }
func (*watcher) dismiss()                       {}
