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
	// stuckPolls is the number of terminal polls between two searches for stopped descendants.
	stuckPolls = 10
	// hintPolls is the number of terminal polls after which we tell the user that the command waits for the terminal.
	hintPolls = 30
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
}

// A holding supervises a command that runs under a lease. It is not safe for concurrent use.
type holding struct {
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
	pending             pendingKill
}

// A pendingKill is the KILL that follows a TERM. It is zero before the first TERM.
type pendingKill struct {
	timer <-chan time.Time
	why   string
}

// killIn schedules KILL after delay, for a job that has received TERM. It replaces any pending KILL. advice is appended
// to the message that explains the KILL.
func (h *holding) killIn(delay time.Duration, advice string) {
	h.pending = pendingKill{time.After(delay), fmt.Sprintf("it is still running %s after TERM%s", delay, advice)}
}

// kill sends KILL to the job. The first call also prints the reason.
func (h *holding) kill(why string) {
	h.signalJob(syscall.SIGKILL)
	if !h.killed {
		h.killed = true
		h.tell("the job gets KILL: %s", why)
	}
}

// tell prints a message without blocking. A full pipe or Ctrl-S must not delay a KILL.
func (h *holding) tell(format string, args ...any) { say(h.messages, format, args...) }

// run forwards signals, and kills the job before anybody else can get the lease. It returns when the command itself
// has exited. lost is nil unless run stopped the job because the lease was lost or could not be renewed.
//
// The job gets TERM shortly before the lease's deadline (by h.termLead), and KILL at the deadline. Nobody else can be
// granted the lease for another tenth of the TTL (P7). That margin allows for the KILL to take effect, and for clock
// drift.
func (h *holding) run() (status syscall.WaitStatus, lost error) {
	deadlineCheck := time.NewTimer(min(h.untilTerm(), deadlinePoll))
	defer deadlineCheck.Stop()
	var poll <-chan time.Time
	if h.group.terminal != nil {
		poll = time.Tick(terminalPoll)
	}
	leaseLost := h.lease.Lost()
	for {
		select {
		case status = <-h.group.exited:
			return status, lost
		case s := <-h.signals:
			h.forward(s)
			// A forwarded TERM is followed by KILL, unless a KILL is pending already.
			if s == syscall.SIGTERM && h.pending.timer == nil {
				h.killIn(h.killAfter, ". If it needs longer, raise --kill-after")
			}
		case s := <-h.group.crashing: // lock has received a signal that would have crashed it, such as ABRT
			h.tell("received %q, so the command gets KILL", s)
			h.killed = true
			h.signalJob(syscall.SIGKILL)
		case s := <-h.group.stopped: // a signal has stopped the command
			// Only the terminal's job control is undone. After an explicit STOP, the command stays stopped.
			if s != syscall.SIGSTOP && h.group.terminal != nil {
				h.resume(h.group.id, s)
			}
		case s := <-h.group.suspended: // lock's own process group has received a job control signal
			h.resume(syscall.Getpgrp(), s.(syscall.Signal))
		case <-poll:
			h.pollTerminal()
		case <-deadlineCheck.C:
			if next := h.nextDeadlineCheck(); next > 0 {
				deadlineCheck.Reset(next)
				continue
			}
			lost = fmt.Errorf("lease %s (token %d) could not be renewed, so the command was stopped", h.lease.Name(), h.lease.Token())
			h.tell("lease %s cannot be renewed. The command gets TERM, and KILL after %s", h.lease.Name(), h.termLead)
			h.signalJob(syscall.SIGTERM)
			// This KILL is sent even if a renewal succeeds in the meantime.
			h.killIn(h.termLead, ". If it needs longer, raise --kill-after and --ttl")
		case <-leaseLost:
			leaseLost = nil
			deadlineCheck.Stop()
			termSent := lost != nil // only the case above sets lost, when it sends TERM
			lost = h.lease.Err()
			if delay := h.killDelayAfterLoss(lost, termSent); delay > 0 {
				h.tell("%v. The command gets TERM, and KILL after %s", lost, delay)
				h.signalJob(syscall.SIGTERM)
				h.killIn(min(delay, h.killAfter), ", and its lease is lost")
				continue
			}
			h.kill("its lease is lost")
		case <-h.pending.timer:
			h.kill(h.pending.why)
		}
	}
}

// nextDeadlineCheck returns the time until the lease's deadline should be checked again, or 0 if the job must get
// TERM now.
func (h *holding) nextDeadlineCheck() time.Duration {
	if h.lease.Err() != nil { // calling Err also starts a renewal that a sleep of the machine has delayed
		return deadlinePoll // run handles the loss when the channel Lost is closed
	}
	left := h.untilTerm()
	switch {
	case left > 0:
		h.waitedForRenewal = false
		return min(left, deadlinePoll)
	case left < -h.termLead/10 && !h.waitedForRenewal:
		// TERM is overdue by more than a tenth of termLead. So the machine slept or lock was frozen, and no renewal has
		// been tried yet. To give a renewal a chance, postpone TERM once: by a third of the time until the deadline,
		// but by at most twice deadlinePoll.
		h.waitedForRenewal = true
		return max(0, min(time.Until(h.lease.Deadline())/3, 2*deadlinePoll))
	}
	return 0
}

// killDelayAfterLoss returns the delay between TERM and KILL once the lease is lost, or 0 for an immediate KILL.
// termSent is true if the job has already received TERM because renewals failed.
func (h *holding) killDelayAfterLoss(lost error, termSent bool) time.Duration {
	why, ok := errors.AsType[*client.LostError](lost)
	if ok && why.Reason != client.LostDeadline { // the cluster reported the loss; our deadline did not cause it
		return clusterLossKillDelay
	}
	if termSent {
		return 0
	}
	// The deadline passed without a TERM, so the machine slept or lock was frozen. If nobody else can have the lease
	// yet, the job gets up to half of the time until then. Otherwise it may already be running concurrently with its
	// successor, and gets no time at all.
	// margin is the time from now until somebody else can get the lease. It is negative if that moment has passed.
	margin := time.Until(h.lease.Deadline()) + h.lease.TTL()/10
	return max(0, min(clusterLossKillDelay, margin/2).Truncate(time.Millisecond))
}

// untilTerm returns the time until the job must get TERM, unless the lease is renewed first.
func (h *holding) untilTerm() time.Duration { return time.Until(h.lease.Deadline()) - h.termLead }

// leaseLoss returns why the lease is lost, or nil if it is not. It detects a loss even before the channel Lost is
// closed.
func (h *holding) leaseLoss() error {
	if err := h.lease.Err(); errors.Is(err, client.ErrLost) {
		return err
	}
	return nil
}

// forward passes a signal that lock has received on to the job.
func (h *holding) forward(s os.Signal) {
	if t := h.group.terminal; t != nil && (s == syscall.SIGINT || s == syscall.SIGQUIT) {
		t.interrupted = true // the signal came from lock, so lock need not pass it on to its own group later
	}
	h.signalJob(s.(syscall.Signal))
}

// signalJob sends s to the job. If that fails, it tells the user, unless s is CONT or WINCH, or a failed KILL has
// already been reported.
func (h *holding) signalJob(s syscall.Signal) {
	if err := h.send(s); err != nil && !h.killFailed && s != syscall.SIGCONT && s != syscall.SIGWINCH {
		h.killFailed = s == syscall.SIGKILL // KILL is sent repeatedly, so report its failure only once
		h.tell("the command could not be sent %q, and goes on: %v", s, err)
	}
}

// resume handles a job control signal s, such as that of Ctrl-Z. group is the process group that has received it: the
// command's or ours. resume continues that group as soon as possible, because the lease's time keeps running, so the
// job can't stay suspended until the user returns.
func (h *holding) resume(group int, s syscall.Signal) {
	if s == syscall.SIGTSTP {
		h.tell("the command goes on: it cannot be suspended while it holds lease %s", h.lease.Name())
	}
	if t := h.group.terminal; t != nil {
		t.stopped(group, s) // sends CONT; a group that needs the terminal gets CONT only once it can have the terminal
	}
}

// pollTerminal gives the terminal to a process group that waits for it. If the command has to wait for long, it
// prints a hint.
func (h *holding) pollTerminal() {
	t := h.group.terminal
	// The kernel notifies us only when the command itself stops. If the command is a wrapper, such as timeout or a
	// nested lock, only a descendant stops. So search for stopped descendants now and then.
	// If our own group (t.own) has the foreground, and a descendant is stopped, take it that the command's group
	// (t.job) waits for the terminal.
	h.polls++
	if h.polls%stuckPolls == 0 && t.foreground() == t.own && h.group.hasStoppedDescendant() {
		t.waiting[t.job] = true
	}
	t.poll() // hands over the terminal if it can, and then clears the group's entry in t.waiting
	if !t.waiting[t.job] {
		h.waitingPolls = 0
	} else {
		h.waitingPolls++
		if h.waitingPolls == hintPolls {
			h.tell("the command holds lease %s and waits for the terminal: bring it to the foreground with fg", h.lease.Name())
		}
	}
}

// awaitLeftovers gives the processes that the command left behind a moment to exit by themselves. An example is a tee
// that is writing its last lines.
func (h *holding) awaitLeftovers() {
	timeout := time.After(min(leftoverKillDelay, h.untilTerm()))
	for poll := time.Tick(exitPoll); !h.group.empty(); {
		select {
		case <-poll:
		case <-timeout:
			return
		case <-h.lease.Lost():
			return
		}
	}
}

// finish stops the processes that the command left behind, and waits until they have exited. After an error, some
// processes may still be running, so the lease must not be released.
//
// exited is true if the command exited of its own accord: no signal killed it, and we had not stopped it because of the
// lease. The leftover processes then get a moment to exit before TERM.
func (h *holding) finish(exited bool) error {
	if h.group.empty() {
		return nil
	}
	termSent := h.pending.timer != nil
	if exited && !termSent {
		h.awaitLeftovers()
		if h.group.empty() {
			return nil
		}
		what := "processes"
		if left := h.group.tree.descendants(); len(left) > 0 {
			what = fmt.Sprintf("process %d (%q)", left[0].pid, left[0].name)
		}
		h.tell("stopping %s that the command left running: nothing may outlive lease %s", what, h.lease.Name())
	}
	leaseLost := h.lease.Lost()
	poll := time.Tick(exitPoll)
	var giveUp <-chan time.Time // nil until this function's first KILL; fires exitTimeout later
	// If the job has already received TERM, its pending KILL stays as it is. A shell dies of TERM immediately, but
	// its children received the same TERM, and keep the rest of their time.
	if h.killed {
		h.killIn(0, "") // the job has had KILL already, so repeat it without delay
	} else if !termSent {
		h.signalJob(syscall.SIGTERM)
		h.killIn(leftoverKillDelay, ", and its command has ended")
	}
	for !h.group.empty() {
		why := h.pending.why
		select {
		case <-poll:
			// Until the first KILL, check the lease directly: timers pause while the machine sleeps, so Lost may be
			// closed late. After the first KILL, each poll repeats it.
			if giveUp == nil && h.leaseLoss() == nil {
				continue
			}
			why = "its lease is lost"
		case <-giveUp:
			return fmt.Errorf("processes that the command started have not ended %s after KILL", exitTimeout)
		case s := <-h.signals:
			h.forward(s)
			continue
		case <-leaseLost:
			leaseLost = nil
			why = "its lease is lost"
		case <-h.pending.timer:
		}
		h.kill(why)
		if giveUp == nil {
			giveUp = time.After(exitTimeout)
		}
	}
	return nil
}
