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
	// stuckPolls is every how many polls of the terminal we look for stopped descendants.
	stuckPolls = 10
	// hintPolls is after how many polls we say that the command waits for the terminal.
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

// holding is a command that runs under a lease. One goroutine uses it.
type holding struct {
	lease   heldLease
	group   *group
	send    func(syscall.Signal) error // to the group
	signals <-chan os.Signal
	// killAfter is the usual delay between TERM and KILL. termLead is how long before the lease's deadline the job
	// gets TERM.
	killAfter, termLead time.Duration
	messages            io.Writer // for tell

	// polls counts the polls of the terminal. waitingPolls counts the consecutive ones at which the command was
	// waiting for the terminal.
	polls, waitingPolls int
	killFailed          bool // sending KILL has failed, and we have reported that
	waitedForRenewal    bool // we woke up late for TERM, and have postponed it once to allow a renewal
	killed              bool // we have said that the job gets KILL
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

// kill sends KILL, and says why the first time.
func (h *holding) kill(why string) {
	h.signalJob(syscall.SIGKILL)
	if !h.killed {
		h.killed = true
		h.tell("the job gets KILL: %s", why)
	}
}

// tell says something without waiting for the reader. A full pipe or Ctrl-S must not delay a KILL.
func (h *holding) tell(format string, args ...any) { say(h.messages, format, args...) }

// run forwards signals, and ends the command before the lease can be another's. It
// returns when the command itself has ended; lost says whether, and why, that is
// our doing.
//
// The lease's deadline is a margin of a tenth of the TTL before the first instant
// at which somebody else can be granted it (P7). TERM is sent so long before the
// deadline, and KILL at it, so the margin is for the KILL to take effect, and for
// clocks.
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
		case s := <-h.group.crashing:
			h.tell("received %q, so the command gets KILL", s)
			h.killed = true
			h.signalJob(syscall.SIGKILL)
		case s := <-h.group.stopped:
			if s != syscall.SIGSTOP && h.group.terminal != nil {
				h.resume(h.group.id, s)
			}
		case s := <-h.group.suspended:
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
	if h.lease.Err() != nil { // this also starts a renewal that a sleep has delayed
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
	if ok && why.Reason != client.LostDeadline { // the cluster has ended it, and not our clocks
		return clusterLossKillDelay
	}
	if termSent {
		return 0
	}
	// We were asleep or frozen. While nobody else can have the lease yet, KILL must still come in time.
	// After that, the job may be running beside its successor, and gets no time at all.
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

// forward hands a signal on that was sent to us.
func (h *holding) forward(s os.Signal) {
	if t := h.group.terminal; t != nil && (s == syscall.SIGINT || s == syscall.SIGQUIT) {
		t.interrupted = true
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

// resume handles a job control signal to the command's group or ours. A lease runs
// on, so work under it cannot wait for somebody to come back.
func (h *holding) resume(group int, s syscall.Signal) {
	if s == syscall.SIGTSTP {
		h.tell("the command goes on: it cannot be suspended while it holds lease %s", h.lease.Name())
	}
	if t := h.group.terminal; t != nil {
		t.stopped(group, s)
	}
}

func (h *holding) pollTerminal() {
	t := h.group.terminal
	// The kernel tells us only when the command itself stops. It doesn't under timeout or a nested lock.
	h.polls++
	if h.polls%stuckPolls == 0 && t.foreground() == t.own && h.group.hasStoppedDescendant() {
		t.waiting[t.job] = true
	}
	t.poll()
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

// finish ends what the command has left behind; exited says that no signal ended it. An error: some of it
// may still be there, and so the lease must not be released.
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
	// A shell dies of TERM at once. Its children have had the same TERM, and keep the rest of their time.
	if h.killed {
		h.killIn(0, "")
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
