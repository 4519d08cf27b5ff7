//go:build unix

package lock

import (
	"os"
	"os/signal"
	"syscall"
	"time"
)

// catchForwardedSignals starts catching the signals that lock forwards to the job. They arrive on k.signals until stop
// is called.
func (k *lock) catchForwardedSignals() (stop func()) {
	k.signals = catchSignals(syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGCONT, syscall.SIGWINCH)
	return func() { signal.Stop(k.signals) }
}

// runInterruptibly runs work, and waits until it returns. If TERM, INT, HUP or QUIT arrives meanwhile, it calls cancel,
// and returns that signal. Otherwise it returns nil.
func (k *lock) runInterruptibly(cancel, work func()) (received os.Signal) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		work()
	}()
	for {
		select {
		case s := <-k.signals:
			if s == syscall.SIGTERM || s == syscall.SIGINT || s == syscall.SIGHUP || s == syscall.SIGQUIT {
				received = s
				cancel()
			}
		case <-done:
			return received
		}
	}
}

// catchSuspension catches the job control signals until lock exits. They would stop lock, and with it the renewals.
func catchSuspension() <-chan os.Signal {
	// Don't use catchSignals, which skips ignored signals. Outside Linux, lock ignores SIGTTOU once it has printed a
	// message. The command would inherit that, unless we catch the signal again here.
	caught := make(chan os.Signal, 16)
	signal.Notify(caught, syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU)
	return caught
}

// catchSignals returns a channel that receives the given signals. It skips those that were ignored when lock started,
// as under nohup, so they stay ignored for the command too.
func catchSignals(signals ...os.Signal) chan os.Signal {
	caught := make(chan os.Signal, 16)
	for _, s := range signals {
		if !signal.Ignored(s) {
			signal.Notify(caught, s)
		}
	}
	return caught
}

// passInterruptToShell passes a Ctrl-C on to a calling shell. command is the command's exit status.
//
// Some shells, such as bash, abort a script after Ctrl-C only if their child dies of INT. So if the command died of
// INT, and our parent is such a shell, lock kills itself with INT. The shell reports that as status 130, which is also
// the exit code that lock would have used. Other parents could tell a death by signal from an exit, so under them lock
// exits normally.
func (k *lock) passInterruptToShell(command syscall.WaitStatus) {
	if command.Signaled() && command.Signal() == syscall.SIGINT && calledByShell() {
		k.Stderr.Flush()
		signal.Reset(syscall.SIGINT)
		syscall.Kill(os.Getpid(), syscall.SIGINT)
		<-time.After(time.Second) // wait for the signal, which another thread may handle
	}
}

// portableCrashSignals returns the signals that crash a Go program on every Unix system.
func portableCrashSignals() []os.Signal {
	return []os.Signal{syscall.SIGABRT, syscall.SIGILL, syscall.SIGTRAP, syscall.SIGBUS, syscall.SIGFPE, syscall.SIGSEGV, syscall.SIGSYS}
}
