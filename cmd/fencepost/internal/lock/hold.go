//go:build unix

package lock

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/internal/causes"
)

// This file supervises a running job. It forwards signals, and stops the job with TERM and then KILL if the lease
// can't be renewed. After the command has exited, it stops the processes that the command left behind.
//
// The job shares the terminal with lock. The kernel stops a process group that uses the terminal from the background,
// and that group then "waits for the terminal". So lock polls the terminal ten times a second (terminalPoll), and moves
// a waiting group to the foreground.

const (
	// clusterLossKillDelay is the delay between TERM and KILL after the cluster has reported that the lease is lost.
	// It is short, because somebody else may hold the lease already.
	clusterLossKillDelay = 200 * time.Millisecond
	// leftoverKillDelay is the delay between TERM and KILL for processes that are still running after the command has
	// exited.
	leftoverKillDelay = 500 * time.Millisecond
	// exitTimeout is how long we wait for processes to exit after KILL. They exit immediately, unless they are
	// blocked in the kernel, for example on a dead NFS server.
	exitTimeout = 10 * time.Second
	// exitPoll is how often we check whether they have exited.
	exitPoll = 5 * time.Millisecond
	// pollsPerStopSearch is the number of terminal polls between two searches for stopped descendants.
	pollsPerStopSearch = 10
	// pollsBeforeHint is the number of terminal polls after which we tell the user that the command waits for the
	// terminal.
	pollsBeforeHint = 30
	// deadlinePoll is how often we check the lease's deadline. A single timer would not do: timers pause while the
	// machine sleeps, but the deadline still comes closer.
	deadlinePoll = 250 * time.Millisecond
)

// A heldLease is the part of *client.Lease that a running command needs.
type heldLease interface {
	Name() string
	Token() uint64
	TTL() time.Duration
	Deadline() time.Time
	Lost() <-chan struct{}
	Err() error
	causes.Linked // tells why the renewals fail
}

// A supervisor looks after a command that runs under a lease. It is not safe for concurrent use.
type supervisor struct {
	lease   heldLease
	group   *group                     // the job's processes; its channels deliver the events that run handles
	send    func(syscall.Signal) error // sends a signal to the job
	signals <-chan os.Signal           // the signals that lock receives
	// killAfter is the usual delay between TERM and KILL. termLead is how long before the lease's deadline the job
	// gets TERM.
	killAfter, termLead time.Duration
	messages            io.Writer // where tell prints

	// polls counts the polls of the terminal. waitingPolls counts the consecutive ones at which the command was
	// waiting for the terminal.
	polls, waitingPolls int
	killFailed          bool // sending KILL has failed, and we have reported that
	waitedForRenewal    bool // we woke up late for TERM, and have postponed it once to allow a renewal
	killed              bool // we have sent KILL, and have told the user
	pendingKill         pendingKill
}

// A pendingKill is the KILL that follows a TERM. It is zero before the first TERM.
type pendingKill struct {
	timer <-chan time.Time
	why   string
}

// scheduleKill schedules KILL after delay, for a job that has received TERM. It replaces any pending KILL. advice is
// appended to the message that explains the KILL.
func (sv *supervisor) scheduleKill(delay time.Duration, advice string) {
	sv.pendingKill = pendingKill{time.After(delay), fmt.Sprintf("it is still running %s after TERM%s", delay, advice)}
}

// kill sends KILL to the job. The first call also prints the reason.
func (sv *supervisor) kill(why string) {
	sv.signalJob(syscall.SIGKILL)
	if !sv.killed {
		sv.killed = true
		sv.tell("the job gets KILL: %s", why)
	}
}

// tell prints a message without blocking. A full pipe or Ctrl-S must not delay a KILL.
func (sv *supervisor) tell(format string, args ...any) { say(sv.messages, format, args...) }

// run forwards signals, and kills the job before anybody else can get the lease. It returns when the command itself
// has exited. lost is nil unless run stopped the job because the lease was lost or could not be renewed.
//
// The job gets TERM shortly before the lease's deadline (by sv.termLead), and KILL at the deadline. Nobody else can be
// granted the lease for another tenth of the TTL (P7). That margin allows for the KILL to take effect, and for clock
// drift.
func (sv *supervisor) run() (status syscall.WaitStatus, lost error) {
	deadlineCheck := time.NewTimer(min(sv.untilTerm(), deadlinePoll))
	defer deadlineCheck.Stop()
	var poll <-chan time.Time
	if sv.group.terminal != nil {
		poll = time.Tick(terminalPoll)
	}
	leaseLost := sv.lease.Lost()
	for {
		select {
		case status = <-sv.group.exited:
			return status, lost
		case s := <-sv.signals:
			sv.forward(s)
			// A forwarded TERM is followed by KILL, unless a KILL is pending already.
			if s == syscall.SIGTERM && sv.pendingKill.timer == nil {
				sv.scheduleKill(sv.killAfter, ". If it needs longer, raise --kill-after")
			}
		case s := <-sv.group.crashSignals:
			sv.tell("received %q, so the command gets KILL", s)
			sv.killed = true
			sv.signalJob(syscall.SIGKILL)
		case s := <-sv.group.stopped:
			// Only the terminal's job control is undone. After an explicit STOP, the command stays stopped.
			if s != syscall.SIGSTOP && sv.group.terminal != nil {
				sv.resume(sv.group.id, s)
			}
		case s := <-sv.group.jobControlSignals: // lock's own process group has received a job control signal
			sv.resume(syscall.Getpgrp(), s.(syscall.Signal))
		case <-poll:
			sv.pollTerminal()
		case <-deadlineCheck.C:
			if next := sv.nextDeadlineCheck(); next > 0 {
				deadlineCheck.Reset(next)
				continue
			}
			cause := sv.whyNotRenewed()
			lost = fmt.Errorf("lease %s (token %d) could not be renewed, so the command was stopped%s", sv.lease.Name(), sv.lease.Token(), cause)
			sv.tell("lease %s cannot be renewed%s. The command gets TERM, and KILL after %s", sv.lease.Name(), cause, sv.termLead)
			sv.signalJob(syscall.SIGTERM)
			// This KILL is sent even if a renewal succeeds in the meantime.
			sv.scheduleKill(sv.termLead, ". If it needs longer, raise --kill-after and --ttl")
		case <-leaseLost:
			leaseLost = nil
			deadlineCheck.Stop()
			termSent := lost != nil // only the case above sets lost, when it sends TERM
			lost = sv.lease.Err()
			if delay := sv.killDelayAfterLoss(lost, termSent); delay > 0 {
				sv.tell("%v. The command gets TERM, and KILL after %s", lost, delay)
				sv.signalJob(syscall.SIGTERM)
				sv.scheduleKill(min(delay, sv.killAfter), ", and its lease is lost")
				continue
			}
			sv.kill("its lease is lost")
		case <-sv.pendingKill.timer:
			sv.kill(sv.pendingKill.why)
		}
	}
}

// whyNotRenewed returns the cause of the failed renewals in parentheses, or "" if none has failed yet.
func (sv *supervisor) whyNotRenewed() string {
	failure := causes.Of(sv.lease)
	if failure == nil {
		return ""
	}
	return display.Printable(fmt.Sprintf(" (cause: %v)", failure))
}

// nextDeadlineCheck returns the time until the lease's deadline should be checked again, or 0 if the job must get
// TERM now.
func (sv *supervisor) nextDeadlineCheck() time.Duration {
	if sv.lease.Err() != nil { // calling Err also starts a renewal that a sleep of the machine has delayed
		return deadlinePoll // run handles the loss when the channel Lost is closed
	}
	left := sv.untilTerm()
	switch {
	case left > 0:
		sv.waitedForRenewal = false
		return min(left, deadlinePoll)
	case left < -sv.termLead/10 && !sv.waitedForRenewal:
		// TERM is overdue by more than a tenth of termLead. So the machine slept or lock was frozen, and no renewal has
		// been tried yet. To give a renewal a chance, postpone TERM once: by a third of the time until the deadline,
		// but by at most twice deadlinePoll.
		sv.waitedForRenewal = true
		return max(0, min(time.Until(sv.lease.Deadline())/3, 2*deadlinePoll))
	}
	return 0
}

// killDelayAfterLoss returns the delay between TERM and KILL once the lease is lost, or 0 for an immediate KILL.
// termSent is true if the job has already received TERM because renewals failed.
func (sv *supervisor) killDelayAfterLoss(lost error, termSent bool) time.Duration {
	why, ok := errors.AsType[*client.LostError](lost)
	reportedByCluster := ok && why.Reason != client.LostDeadline
	if reportedByCluster {
		return clusterLossKillDelay
	}
	if termSent {
		return 0
	}
	// The deadline passed without a TERM, so the machine slept or lock was frozen. If nobody else can have the lease
	// yet, the job gets up to half of the time until then. Otherwise it may already be running concurrently with its
	// successor, and gets no time at all.
	untilNextHolder := time.Until(sv.lease.Deadline()) + sv.lease.TTL()/10
	return max(0, min(clusterLossKillDelay, untilNextHolder/2).Truncate(time.Millisecond))
}

// untilTerm returns the time until the job must get TERM, unless the lease is renewed first.
func (sv *supervisor) untilTerm() time.Duration { return time.Until(sv.lease.Deadline()) - sv.termLead }

// leaseLoss returns why the lease is lost, or nil if it is not. It detects a loss even before the channel Lost is
// closed.
func (sv *supervisor) leaseLoss() error {
	if err := sv.lease.Err(); errors.Is(err, client.ErrLost) {
		return err
	}
	return nil
}

// forward passes a signal that lock has received on to the job.
func (sv *supervisor) forward(s os.Signal) {
	if t := sv.group.terminal; t != nil && (s == syscall.SIGINT || s == syscall.SIGQUIT) {
		t.forwardedInterrupt = true // the signal came from lock, so lock need not pass it on to its own group later
	}
	sv.signalJob(s.(syscall.Signal))
}

// signalJob sends s to the job. If that fails, it tells the user, unless s is CONT or WINCH, or a failed KILL has
// already been reported.
func (sv *supervisor) signalJob(s syscall.Signal) {
	if err := sv.send(s); err != nil && !sv.killFailed && s != syscall.SIGCONT && s != syscall.SIGWINCH {
		sv.killFailed = s == syscall.SIGKILL // KILL is sent repeatedly, so report its failure only once
		sv.tell("the command could not be sent %q, and goes on: %v", s, err)
	}
}

// resume handles a job control signal s, such as that of Ctrl-Z. group is the process group that has received it: the
// command's or ours. resume continues that group as soon as possible, because the lease's time keeps running, so the
// job can't stay suspended until the user returns.
func (sv *supervisor) resume(group int, s syscall.Signal) {
	if s == syscall.SIGTSTP {
		sv.tell("the command goes on: it cannot be suspended while it holds lease %s", sv.lease.Name())
	}
	if t := sv.group.terminal; t != nil {
		t.handleStop(group, s) // sends CONT; a group that needs the terminal gets CONT only once it can have the terminal
	}
}

// pollTerminal gives the terminal to a process group that waits for it. If the command has to wait for long, it
// prints a hint.
func (sv *supervisor) pollTerminal() {
	t := sv.group.terminal
	// The kernel notifies us only when the command itself stops. If the command is a wrapper, such as timeout or a
	// nested lock, only a descendant stops. So search for stopped descendants now and then.
	// If we have the foreground, take it that a stopped descendant waits for the terminal.
	sv.polls++
	if sv.polls%pollsPerStopSearch == 0 && t.foreground() == t.ownGroup && sv.group.hasStoppedDescendant() {
		t.waiting[t.jobGroup] = true
	}
	t.poll()
	if !t.waiting[t.jobGroup] {
		sv.waitingPolls = 0
	} else {
		sv.waitingPolls++
		if sv.waitingPolls == pollsBeforeHint {
			sv.tell("the command holds lease %s and waits for the terminal: bring it to the foreground with fg", sv.lease.Name())
		}
	}
}

// awaitLeftovers gives the processes that the command left behind a moment to exit by themselves. An example is a tee
// that is writing its last lines.
func (sv *supervisor) awaitLeftovers() {
	timeout := time.After(min(leftoverKillDelay, sv.untilTerm()))
	for poll := time.Tick(exitPoll); !sv.group.empty(); {
		select {
		case <-poll:
		case <-timeout:
			return
		case <-sv.lease.Lost():
			return
		}
	}
}

// stopLeftovers stops the processes that the command left behind, and waits until they have exited. After an error,
// some processes may still be running, so the lease must not be released.
//
// exitedByItself is true if the command exited of its own accord: no signal killed it, and we had not stopped it
// because of the lease. The leftover processes then get a moment to exit before TERM.
func (sv *supervisor) stopLeftovers(exitedByItself bool) error {
	if sv.group.empty() {
		return nil
	}
	termSent := sv.pendingKill.timer != nil
	if exitedByItself && !termSent {
		sv.awaitLeftovers()
		if sv.group.empty() {
			return nil
		}
		what := "processes"
		if left := sv.group.tree.descendants(); len(left) > 0 {
			what = fmt.Sprintf("process %d (%q)", left[0].pid, left[0].name)
		}
		sv.tell("stopping %s that the command left running: nothing may outlive lease %s", what, sv.lease.Name())
	}
	leaseLost := sv.lease.Lost()
	poll := time.Tick(exitPoll)
	var giveUp <-chan time.Time // nil until this function's first KILL; fires exitTimeout later
	// If the job has already received TERM, its pending KILL stays as it is. A shell dies of TERM immediately, but
	// its children received the same TERM, and keep the rest of their time.
	if sv.killed {
		sv.scheduleKill(0, "") // the job has had KILL already, so repeat it without delay
	} else if !termSent {
		sv.signalJob(syscall.SIGTERM)
		sv.scheduleKill(leftoverKillDelay, ", and its command has ended")
	}
	for !sv.group.empty() {
		why := sv.pendingKill.why
		select {
		case <-poll:
			// Until the first KILL, check the lease directly: timers pause while the machine sleeps, so Lost may be
			// closed late. After the first KILL, each poll repeats it.
			if giveUp == nil && sv.leaseLoss() == nil {
				continue
			}
			why = "its lease is lost"
		case <-giveUp:
			return fmt.Errorf("processes that the command started have not ended %s after KILL", exitTimeout)
		case s := <-sv.signals:
			sv.forward(s)
			continue
		case <-leaseLost:
			leaseLost = nil
			why = "its lease is lost"
		case <-sv.pendingKill.timer:
		}
		sv.kill(why)
		if giveUp == nil {
			giveUp = time.After(exitTimeout)
		}
	}
	return nil
}
