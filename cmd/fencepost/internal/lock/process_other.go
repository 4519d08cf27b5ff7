//go:build unix && !linux

package lock

import (
	"os"
	"os/signal"
	"syscall"
)

// DieWithParent does nothing: only Linux can tie a process to its parent's life. Elsewhere the token alone
// holds back the command of a fencepost that was killed.
func DieWithParent(*syscall.SysProcAttr) {}

func adoptOrphans() *processTree { return nil }

func ignoreReservedSignals() {}

// inBackground runs f, which may use the terminal although our group is not in its foreground.
func inBackground(f func()) {
	signal.Ignore(syscall.SIGTTOU)
	f()
}

func calledByShell() bool { return false }

func crashSignals() []os.Signal { return portableCrashSignals() }
