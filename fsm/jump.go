package fsm

import (
	"errors"
	"fmt"

	"fencepost/fsm/fsmpb"
)

// JumpEpochUnix is 2020-01-01 UTC in seconds of Unix time: what Jump counts
// from. 2^22 for each second since reaches MaxToken after 68 years.
const JumpEpochUnix = 1577836800

const (
	jumpPerSecond = 1 << 22 // far more than any cluster commits
	// jumpUnseen is more than what is issued after a backup, where the clock does not
	// tell.
	jumpUnseen = 1 << 32
	// maxJump leaves room for 890 years with 10,000 entries a second, and maxAbove for
	// as many, or for 65,000 recoveries, more.
	maxJump  = MaxToken - 1<<48
	maxAbove = maxJump - 1<<48
	// A jump by more than farJump, past half of all tokens, has to be confirmed: by a
	// mistyped number or a wrong clock they would be gone for good.
	farJump = 1 << 40
	// oldestClockUnix is 2026-01-01: this program is younger than a clock before it shows.
	oldestClockUnix = 1767225600
)

// Why a jump is refused. Nothing has changed.
var (
	// ErrJumpTooFar is of a jump that would leave no room below MaxToken.
	ErrJumpTooFar = errors.New("the index cannot jump so far")
	// ErrClockWrong is of a clock that would lead there.
	ErrClockWrong = errors.New("the clock is wrong")
	// ErrJumpUnconfirmed is of a jump that would use up more than half of all tokens.
	ErrJumpUnconfirmed = errors.New("the jump uses up more than half of all tokens, and has to be confirmed")
)

// A Jump says where the public index must go, so that no token from before is
// issued again (P1): neither one that this cluster or the backup knows of, nor
// one that a cluster issued which was restored from the same backup elsewhere.
//
// The last is what the time is for. With right clocks a jump leads to a number that
// depends on the time alone, and no cluster commits fast enough to catch up with it. So
// what was restored later has the greater tokens, however often either was restored.
type Jump struct {
	// SinceMS is the milliseconds since JumpEpochUnix by the wall clock of whoever
	// proposes the jump; 0: it is not set.
	SinceMS uint64
	// BackupIndex is the newest index of the backup that is restored, or of the
	// directory that is recovered: others may have issued more tokens since; 0: there is
	// none.
	BackupIndex uint64
	// Above is at most the index after the jump, by the operator's word; 0: no word.
	Above uint64
	// Confirmed allows a jump past half of all tokens.
	Confirmed bool
}

// SinceJumpEpochMS is Jump.SinceMS of an instant in Unix milliseconds; 0 if the
// clock is not set.
func SinceJumpEpochMS(unixMS int64) uint64 {
	if unixMS < oldestClockUnix*1000 {
		return 0
	}
	return uint64(unixMS - JumpEpochUnix*1000)
}

// To is the index to which the entry or state at that index jumps. Its error
// wraps ErrJumpTooFar, ErrClockWrong or ErrJumpUnconfirmed.
func (j Jump) To(index uint64) (uint64, error) {
	if j.SinceMS > maxJump/jumpPerSecond*1000 {
		return 0, fmt.Errorf("%w: it shows the year %d", ErrClockWrong, yearOf(j.SinceMS))
	}
	if j.Above > maxAbove {
		return 0, fmt.Errorf("%w: above %d, the greatest is %d", ErrJumpTooFar, j.Above, uint64(maxAbove))
	}
	if index >= maxJump || j.BackupIndex > maxJump-jumpUnseen {
		return 0, fmt.Errorf("%w: from index %d, over the backup's %d", ErrJumpTooFar, index, j.BackupIndex)
	}
	byClock := j.SinceMS * jumpPerSecond / 1000
	to := max(index+1, byClock, j.Above)
	if j.BackupIndex >= byClock {
		to = max(to, j.BackupIndex+jumpUnseen)
	}
	if to > MaxToken/2 && to-index > farJump && !j.Confirmed {
		if to == byClock {
			return 0, fmt.Errorf("%w: the clock shows the year %d", ErrJumpUnconfirmed, yearOf(j.SinceMS))
		}
		return 0, fmt.Errorf("%w: from index %d to %d", ErrJumpUnconfirmed, index, to)
	}
	return to, nil
}

func yearOf(sinceMS uint64) uint64 { return 2020 + sinceMS/31_556_952_000 }

// Jump moves the index of the entry that was applied last, or is being applied,
// and all that follow, and makes that index the floor: every token from before
// is below every token after (P1), and refused on every key (P5). It costs
// the same however many leases there are: none is rewritten. A lease from before
// is from now on a grace, until its holder's deadline plus the grace that it asked for, so that what
// checks no token gets no second holder; a grace that runs goes on;
// and a wait from before is over. Advance clears them.
//
// It is for entries that restore a backup, and for recovery from a stopped node's
// directory, between two calls of Apply. After an error nothing has changed.
func (s *State) Jump(j Jump) error {
	to, err := j.To(s.index)
	if err != nil {
		return err
	}
	s.base += to - s.index
	s.index, s.floor, s.restoreFloor = to, to, to
	s.blocked = s.held
	s.ready.Scan(func(d due) bool { // none of them can be granted any more
		s.touch(d.key)
		return true
	})
	s.updateReady()
	return nil
}

// RestoreFloor returns the floor that the newest jump has set, or 0 if the index has never jumped. Tokens and tickets
// up to it are from before that jump.
func (s *State) RestoreFloor() uint64 { return s.restoreFloor }

// before reports whether a token or ticket is from before the newest jump.
func (s *State) before(number uint64) bool { return number != 0 && number <= s.restoreFloor }

// holderSinceJump returns the holder of l with this token. It returns nil if there is none, or if a jump has ended it.
func (s *State) holderSinceJump(l *Lease, token uint64) *Holder {
	if s.before(token) {
		return nil
	}
	return l.holder(token)
}

// graceUntil is the cluster time until which nobody is granted the name; 0: no
// grace runs. A lease has holders from before a jump or from after it, never
// both, since the former keep the latter out.
func (s *State) graceUntil(l *Lease) uint64 {
	until := l.GraceUntilMS
	if s.before(l.firstToken()) {
		for _, h := range l.Holders {
			until = max(until, h.DeadlineMS+h.GraceMS)
		}
	}
	return until
}

// asGrace is the lease as others see it: one from before a jump has no holders.
func (s *State) asGrace(l *Lease) *Lease {
	if !s.before(l.firstToken()) {
		return l
	}
	shown := *l
	shown.Holders, shown.GraceUntilMS = nil, s.graceUntil(l)
	return &shown
}

// whyWaitEnded returns the reason for a wait that the caller already knows to have ended: a jump, or else its timeout.
func (s *State) whyWaitEnded(w *Waiter) fsmpb.Reason {
	if s.before(w.Ticket) {
		return fsmpb.Reason_REASON_RESTORED
	}
	return fsmpb.Reason_REASON_TIMEOUT
}

// hasWaitersBeforeJump reports whether any waiter is from before the newest jump.
func (s *State) hasWaitersBeforeJump() bool {
	ticket, _, ok := s.tickets.Min()
	return ok && s.before(ticket)
}

// dropWaitersBeforeJump removes up to limit waiters from before the newest jump, in the order of their tickets. It
// returns the unused part of limit.
func (s *State) dropWaitersBeforeJump(limit int) (remaining int) {
	for remaining = limit; remaining > 0 && s.hasWaitersBeforeJump(); remaining-- {
		ticket, name, _ := s.tickets.Min()
		w, _ := s.waiters.Get(waiterAt(name, ticket))
		s.leave(w, fsmpb.Reason_REASON_RESTORED)
	}
	return remaining
}
