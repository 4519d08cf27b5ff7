//go:build unix && !linux

package lock

import (
	"os"
	"os/signal"
	"syscall"
)

// This file has the fallbacks for Unix systems other than Linux. process_linux.go has the Linux versions.

// DieWithParent does nothing: only Linux can kill a process when its parent dies. Elsewhere, if lock is killed, the
// command keeps running, and only the check of its token stops its writes.
func DieWithParent(*syscall.SysProcAttr) {}

// adoptOrphans returns nil, because only on Linux does lock adopt and track the job's orphaned processes. So
// descendants outside the command's process group are not found.
func adoptOrphans() *processTree { return nil }

// ignoreReservedSignals does nothing. On Linux, it ignores the real-time signals that Go can't catch.
func ignoreReservedSignals() {}

// withoutSIGTTOU ignores SIGTTOU from now on, and runs f. So f can use the terminal even if our process group is not in
// the foreground.
func withoutSIGTTOU(f func()) {
	signal.Ignore(syscall.SIGTTOU)
	f()
}

// calledByShell would report whether our parent is a shell. Without /proc, it assumes not.
func calledByShell() bool { return false }

// crashSignals returns the signals that make a Go program exit with a stack dump.
func crashSignals() []os.Signal { return portableCrashSignals() }
