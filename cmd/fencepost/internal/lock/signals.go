//go:build unix

package lock

import (
	"os"
	"os/signal"
	"syscall"
	"time"
)

// notify has the signals sent to us, until the function that it returns is called.
func (k *lock) notify() (stop func()) {
	k.signals = catchSignals(syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGCONT, syscall.SIGWINCH)
	return func() { signal.Stop(k.signals) }
}

// untilSignal runs work. If a signal asks us to end meanwhile, it calls cancel, and returns that signal.
func (k *lock) untilSignal(cancel, work func()) (ended os.Signal) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		work()
	}()
	for {
		select {
		case s := <-k.signals:
			if s == syscall.SIGTERM || s == syscall.SIGINT || s == syscall.SIGHUP || s == syscall.SIGQUIT {
				ended = s
				cancel()
			}
		case <-done:
			return ended
		}
	}
}

// catchSuspension keeps job control from stopping us, and so the renewals. It lasts until we exit.
func catchSuspension() <-chan os.Signal {
	// Not catchSignals: outside Linux, a message has had SIGTTOU ignored, which the command must not inherit.
	caught := make(chan os.Signal, 16)
	signal.Notify(caught, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU)
	return caught
}

// catchSignals leaves out what was ignored when we started (nohup): that stays so, for the command, too.
func catchSignals(signals ...os.Signal) chan os.Signal {
	caught := make(chan os.Signal, 16)
	for _, s := range signals {
		if !signal.Ignored(s) {
			signal.Notify(caught, s)
		}
	}
	return caught
}

// dieOfInterrupt ends us as INT has ended the command. A shell reports that as 130, too.
// Other callers would see a difference, and get the exit code.
func (k *lock) dieOfInterrupt(command syscall.WaitStatus) {
	if command.Signaled() && command.Signal() == syscall.SIGINT && calledByShell() {
		k.Stderr.Flush()
		signal.Reset(syscall.SIGINT)
		syscall.Kill(os.Getpid(), syscall.SIGINT)
		<-time.After(time.Second) // another thread may get the signal
	}
}

func portableCrashSignals() []os.Signal {
	return []os.Signal{syscall.SIGABRT, syscall.SIGILL, syscall.SIGTRAP, syscall.SIGBUS, syscall.SIGFPE, syscall.SIGSEGV, syscall.SIGSYS}
}
