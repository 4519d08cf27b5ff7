package main

import (
	"os"
	"os/signal"
	"syscall"
	"time"
)

const jobHelp = `The job is the command, in a process group of its own, and on Linux all its descendants,
whatever group or session they make. TERM, INT and QUIT are forwarded to the job; HUP, USR1
and USR2 to the command's group. If it is still running --kill-after after a TERM, the job
gets KILL. When the command has exited, what it left behind gets TERM after half a second,
and KILL after another, so have a service manager start daemons. The lease is released when
all have ended.

The command can use the terminal with any redirection. It can't be suspended: after Ctrl-Z
it goes on. A script without #! is run by /bin/sh.

If the lease can't be renewed, the job gets TERM, and KILL before anybody else can get
the lease. If fencepost itself is killed, the kernel kills the command (Linux only).

Some processes can't be stopped in time: those of another user (sudo), grandchildren after
a kill -9 of fencepost, and all of them while fencepost is stopped (kill -STOP) or the
machine is asleep. Only the token can keep these from doing damage, so write everything
that matters with it.`

// notify has the signals sent to us, until the function that it returns is called.
func (k *lock) notify() (stop func()) {
	k.signals = catchSignals(syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGCONT, syscall.SIGWINCH)
	// A message of ours to a reader that has gone must not end us, and thereby the
	// command. Ignoring the signal would hand that on to the command.
	pipes := make(chan os.Signal, 1)
	signal.Notify(pipes, syscall.SIGPIPE)
	return func() { signal.Stop(k.signals); signal.Stop(pipes) }
}

// catchSuspension keeps job control from stopping us, and so the renewals. It lasts until we exit.
func catchSuspension() <-chan os.Signal {
	return catchSignals(syscall.SIGTSTP, syscall.SIGTTIN, syscall.SIGTTOU)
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
func dieOfInterrupt(command syscall.WaitStatus) {
	if command.Signaled() && command.Signal() == syscall.SIGINT && calledByShell() {
		signal.Reset(syscall.SIGINT)
		syscall.Kill(os.Getpid(), syscall.SIGINT)
		<-time.After(time.Second) // another thread may get the signal
	}
}

func portableCrashSignals() []os.Signal {
	return []os.Signal{syscall.SIGABRT, syscall.SIGILL, syscall.SIGTRAP, syscall.SIGBUS, syscall.SIGFPE, syscall.SIGSEGV, syscall.SIGSYS}
}
