package main

import (
	"os"
	"os/signal"
	"syscall"
)

const jobHelp = `The command runs in a process group of its own. TERM, INT, HUP, QUIT, USR1 and USR2 are
forwarded to that group. If it is still running --kill-after after a TERM, it gets KILL.
When the command has ended, processes that it left behind in its group get TERM, and KILL
half a second later. The lease is released when all of them have ended.

If the lease can't be renewed, the group gets TERM, and KILL before anybody else can get
the lease. If fencepost itself is killed, the kernel kills the command (Linux only).

Some processes can't be stopped in time: those that left the group (setsid, daemons),
grandchildren after a kill -9 of fencepost, and all of them while fencepost is stopped
(kill -STOP) or the machine is asleep. Only the token can keep these from doing damage,
so write everything that matters with it.`

// notify has the signals sent to us, until the function that it returns is called.
// What was ignored when we started (nohup) stays so, for the command, too.
func (k *lock) notify() (stop func()) {
	k.signals = make(chan os.Signal, 16)
	for _, s := range []os.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGCONT} {
		if !signal.Ignored(s) {
			signal.Notify(k.signals, s)
		}
	}
	// A message of ours to a reader that has gone must not end us, and thereby the
	// command. Ignoring the signal would hand that on to the command.
	pipes := make(chan os.Signal, 1)
	signal.Notify(pipes, syscall.SIGPIPE)
	return func() { signal.Stop(k.signals); signal.Stop(pipes) }
}
