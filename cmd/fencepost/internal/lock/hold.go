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
	// toldGrace is from TERM to KILL when the cluster has said that the lease is
	// no longer ours. Then somebody else may hold it already, and every moment
	// counts.
	toldGrace = 200 * time.Millisecond
	// leftGrace is from TERM to KILL for what an ended command has left behind.
	leftGrace = 500 * time.Millisecond
	// goneBound is how long processes that got KILL may take to be gone. They are
	// at once, unless the kernel holds them (a dead NFS server).
	goneBound = 10 * time.Second
	gonePoll  = 5 * time.Millisecond
	// stuckPolls is every how many polls of the terminal we look for stopped descendants.
	stuckPolls = 10
	// hintPolls is after how many polls we say that the command waits for the terminal.
	hintPolls = 30
	// lookEvery is how often we look at the lease's deadline. Timers stand still while the machine
	// sleeps, and the deadline comes closer.
	lookEvery = 250 * time.Millisecond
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
	lease          heldLease
	group          *group
	send           func(syscall.Signal) error // to the group
	signals        <-chan os.Signal
	killAfter, ask time.Duration
	messages       io.Writer // for tell

	polls, waited int  // of the terminal; of these, in a row with the command waiting for it
	refused       bool // a signal could not be sent
	excused       bool // we were late for TERM, and have waited for a renewal instead
	killed        bool // we have said that the job gets KILL
	due           pendingKill
}

// A pendingKill is the KILL that follows a TERM. It is zero before the first TERM.
type pendingKill struct {
	timer <-chan time.Time
	why   string
}

// killIn gives a job that has got TERM this much time. advice says how it could have more.
func (h *holding) killIn(grace time.Duration, advice string) {
	h.due = pendingKill{time.After(grace), fmt.Sprintf("it is still running %s after TERM%s", grace, advice)}
}

// kill sends KILL, and says why the first time.
func (h *holding) kill(why string) {
	h.end(syscall.SIGKILL)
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
	warn := time.NewTimer(min(h.untilAsked(), lookEvery))
	defer warn.Stop()
	var poll <-chan time.Time
	if h.group.terminal != nil {
		poll = time.Tick(terminalPoll)
	}
	gone := h.lease.Lost()
	for {
		select {
		case status = <-h.group.exited:
			return status, lost
		case s := <-h.signals:
			h.forward(s)
			if s == syscall.SIGTERM && h.due.timer == nil {
				h.killIn(h.killAfter, ". If it needs longer, raise --kill-after")
			}
		case s := <-h.group.crashing:
			h.tell("received %q, so the command gets KILL", s)
			h.killed = true
			h.end(syscall.SIGKILL)
		case s := <-h.group.stopped:
			if s != syscall.SIGSTOP && h.group.terminal != nil {
				h.resume(h.group.id, s)
			}
		case s := <-h.group.suspended:
			h.resume(syscall.Getpgrp(), s.(syscall.Signal))
		case <-poll:
			h.pollTerminal()
		case <-warn.C:
			if next := h.nextLook(); next > 0 {
				warn.Reset(next)
				continue
			}
			lost = fmt.Errorf("lease %s (token %d) could not be renewed, so the command was stopped", h.lease.Name(), h.lease.Token())
			h.tell("lease %s cannot be renewed. The command gets TERM, and KILL after %s", h.lease.Name(), h.ask)
			h.end(syscall.SIGTERM)
			h.killIn(h.ask, ". If it needs longer, raise --kill-after and --ttl") // also if it is renewed after all
		case <-gone:
			gone = nil
			warn.Stop()
			asked := lost != nil
			lost = h.lease.Err()
			if grace := h.graceAfter(lost, asked); grace > 0 {
				h.tell("%v. The command gets TERM, and KILL after %s", lost, grace)
				h.end(syscall.SIGTERM)
				h.killIn(min(grace, h.killAfter), ", and its lease is lost")
				continue
			}
			h.kill("its lease is lost")
		case <-h.due.timer:
			h.kill(h.due.why)
		}
	}
}

// nextLook returns when to look at the lease again, or 0 if the command must get TERM now.
func (h *holding) nextLook() time.Duration {
	if h.lease.Err() != nil { // this also starts a renewal that a sleep has delayed
		return lookEvery // Lost tells
	}
	left := h.untilAsked()
	switch {
	case left > 0:
		h.excused = false
		return min(left, lookEvery)
	case left < -h.ask/10 && !h.excused:
		// We were asleep or frozen, so no renewal has been tried yet. It gets a part of what is left.
		h.excused = true
		return max(0, min(time.Until(h.lease.Deadline())/3, 2*lookEvery))
	}
	return 0
}

// graceAfter returns the time from TERM to KILL once the lease is lost, or 0 for KILL at once.
// asked says that the command has had its TERM.
func (h *holding) graceAfter(lost error, asked bool) time.Duration {
	why, ok := errors.AsType[*client.LostError](lost)
	if ok && why.Reason != client.LostDeadline { // the cluster has ended it, and not our clocks
		return toldGrace
	}
	if asked {
		return 0
	}
	// We were asleep or frozen. While nobody else can have the lease yet, KILL must still come in time.
	// After that, the job may be running beside its successor, and gets no time at all.
	margin := time.Until(h.lease.Deadline()) + h.lease.TTL()/10
	return max(0, min(toldGrace, margin/2).Truncate(time.Millisecond))
}

// untilAsked is how long it is until the command has to be asked to end, unless
// the lease is renewed before.
func (h *holding) untilAsked() time.Duration { return time.Until(h.lease.Deadline()) - h.ask }

// lostNow is why the lease is lost, if it is, also when our goroutines have not
// come to hear of it.
func (h *holding) lostNow() error {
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
	h.end(s.(syscall.Signal))
}

func (h *holding) end(s syscall.Signal) {
	if err := h.send(s); err != nil && !h.refused && s != syscall.SIGCONT && s != syscall.SIGWINCH {
		h.refused = s == syscall.SIGKILL // which is repeated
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
	if h.polls%stuckPolls == 0 && t.front() == t.own && h.group.stuck() {
		t.waiting[t.job] = true
	}
	t.poll()
	if !t.waiting[t.job] {
		h.waited = 0
	} else {
		h.waited++
		if h.waited == hintPolls {
			h.tell("the command holds lease %s and waits for the terminal: bring it to the foreground with fg", h.lease.Name())
		}
	}
}

// settle gives what the command has left a moment to end by itself, as a tee that writes its last lines.
func (h *holding) settle() {
	over := time.After(min(leftGrace, h.untilAsked()))
	for poll := time.Tick(gonePoll); !h.group.empty(); {
		select {
		case <-poll:
		case <-over:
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
	asked := h.due.timer != nil
	if exited && !asked {
		h.settle()
		if h.group.empty() {
			return nil
		}
		what := "processes"
		if left := h.group.tree.descendants(); len(left) > 0 {
			what = fmt.Sprintf("process %d (%q)", left[0].pid, left[0].name)
		}
		h.tell("stopping %s that the command left running: nothing may outlive lease %s", what, h.lease.Name())
	}
	gone := h.lease.Lost()
	poll := time.Tick(gonePoll)
	var bound <-chan time.Time
	// A shell dies of TERM at once. Its children have had the same TERM, and keep the rest of their time.
	if h.killed {
		h.killIn(0, "")
	} else if !asked {
		h.end(syscall.SIGTERM)
		h.killIn(leftGrace, ", and its command has ended")
	}
	for !h.group.empty() {
		why := h.due.why
		select {
		case <-poll:
			// Timers stand still while the machine sleeps, so Lost may be late.
			if bound == nil && h.lostNow() == nil {
				continue
			}
			why = "its lease is lost"
		case <-bound:
			return fmt.Errorf("processes that the command started have not ended %s after KILL", goneBound)
		case s := <-h.signals:
			h.forward(s)
			continue
		case <-gone:
			gone = nil
			why = "its lease is lost"
		case <-h.due.timer:
		}
		h.kill(why)
		if bound == nil {
			bound = time.After(goneBound)
		}
	}
	return nil
}
