package fsm

import (
	"errors"
	"fmt"

	"fencepost/fsm/fsmpb"
)

// This file makes the public index jump forward at a restore or recovery. Tokens are indexes, and a backup does not
// know the tokens that were issued after it was taken. Without a jump, the cluster would issue those again. A new
// cluster knows no earlier tokens at all, so it begins by restoring an empty backup. The file also has the helpers for
// the leases and waiters from before a jump, which stay in the state for a while.
//
// The index to which a jump leads is its target. MaxToken, which is 2^53-1, is the greatest possible index.

// JumpEpochUnix is 2020-01-01 UTC in seconds of Unix time. A jump's target normally comes from the wall clock: it is
// the number of seconds since this epoch, times jumpPerSecond. That product reaches MaxToken after 68 years.
const JumpEpochUnix = 1577836800

const (
	jumpPerSecond = 1 << 22 // far more entries than any cluster commits in a second
	// maxUnseenEntries is assumed to exceed the number of entries that were committed after a backup was taken. If the
	// target by the wall clock is not above the backup's index, the jump goes at least this far beyond that index.
	maxUnseenEntries = 1 << 32
	// maxJump limits the target of a jump. The 2^48 indexes between it and MaxToken last for 890 years at 10,000
	// entries a second. maxAbove limits the target that an operator can ask for (Jump.Above). It is another 2^48 lower,
	// which leaves room for 65,000 further jumps of maxUnseenEntries each.
	maxJump  = MaxToken - 1<<48
	maxAbove = maxJump - 1<<48
	// A jump that is longer than farJump and lands in the upper half of all tokens must be confirmed. Otherwise a
	// mistyped number or a wrong clock could use up those tokens for good.
	farJump = 1 << 40
	// oldestClockUnix is 2026-01-01. This program was written later, so a clock that shows an earlier time can't have
	// been set.
	oldestClockUnix = 1767225600
)

// These errors refuse a jump. After any of them, nothing has changed.
var (
	// ErrJumpTooFar means that the jump would leave too little room below MaxToken.
	ErrJumpTooFar = errors.New("the index cannot jump so far")
	// ErrClockWrong means that the wall clock is so far ahead that the jump would leave too little room.
	ErrClockWrong = errors.New("the clock is wrong")
	// ErrJumpUnconfirmed means that the jump would use up more than half of all tokens, and Jump.Confirmed is not set.
	ErrJumpUnconfirmed = errors.New("the jump uses up more than half of all tokens, and has to be confirmed")
)

// A Jump has the inputs that decide how far the public index jumps. The target must exceed every earlier token (P1):
// those that this cluster or the backup knows, and also those of any other cluster that was restored from the same
// backup.
//
// The wall clock takes care of such other clusters. If the clocks are right, the target depends only on the time, and
// grows faster than any cluster commits entries. So the cluster that was restored later has the greater tokens, however
// often either was restored.
type Jump struct {
	// SinceMS is the milliseconds since JumpEpochUnix by the wall clock of the node that proposes the jump. It is 0 if
	// that clock is not set.
	SinceMS uint64
	// BackupIndex is the last index in the backup that is restored, or in the data directory that is recovered. Other
	// nodes may have issued tokens beyond it. It is 0 if there is no such index.
	BackupIndex uint64
	// Above is the operator's lower bound for the target, or 0 if the operator gave none.
	Above uint64
	// Confirmed allows a long jump into the upper half of all tokens.
	Confirmed bool
}

// SinceJumpEpochMS converts a time in Unix milliseconds to a value for Jump.SinceMS. It returns 0 for a time so early
// that the clock can't have been set.
func SinceJumpEpochMS(unixMS int64) uint64 {
	if unixMS < oldestClockUnix*1000 {
		return 0
	}
	return uint64(unixMS - JumpEpochUnix*1000)
}

// To returns the target of a jump that starts at index. Its error wraps ErrJumpTooFar, ErrClockWrong or
// ErrJumpUnconfirmed.
func (j Jump) To(index uint64) (uint64, error) {
	// Refuse a clock by which the target would be above maxJump.
	if j.SinceMS > maxJump/jumpPerSecond*1000 {
		return 0, fmt.Errorf("%w: it shows the year %d", ErrClockWrong, yearOf(j.SinceMS))
	}
	if j.Above > maxAbove {
		return 0, fmt.Errorf("%w: above %d, the greatest is %d", ErrJumpTooFar, j.Above, uint64(maxAbove))
	}
	// Refuse if the current index, or the backup's index plus maxUnseenEntries, would take the target above maxJump.
	if index >= maxJump || j.BackupIndex > maxJump-maxUnseenEntries {
		return 0, fmt.Errorf("%w: from index %d, over the backup's %d", ErrJumpTooFar, index, j.BackupIndex)
	}
	targetByClock := j.targetByClock()
	to := max(index+1, targetByClock, j.Above)
	if j.BackupIndex >= targetByClock { // the clock is not set, or is not ahead of the backup
		to = max(to, j.BackupIndex+maxUnseenEntries)
	}
	needsConfirmation := to > MaxToken/2 && to-index > farJump
	if needsConfirmation && !j.Confirmed {
		if to == targetByClock {
			return 0, fmt.Errorf("%w: the clock shows the year %d", ErrJumpUnconfirmed, yearOf(j.SinceMS))
		}
		return 0, fmt.Errorf("%w: from index %d to %d", ErrJumpUnconfirmed, index, to)
	}
	return to, nil
}

// targetByClock returns the index that the wall clock stands for. It is 0 if the clock is not set.
func (j Jump) targetByClock() uint64 { return j.SinceMS * jumpPerSecond / 1000 }

// yearOf returns the calendar year of a Jump.SinceMS. The divisor is the milliseconds of an average year.
func yearOf(sinceMS uint64) uint64 { return 2020 + sinceMS/31_556_952_000 }

// Jump moves the current public index to the jump's target, from which later entries count on. It makes the target the
// floor, so every earlier token is below every later one (P1), and is refused for every key (P5).
//
// All leases and waits end, but Jump rewrites none of them, so its cost does not depend on the number of leases.
// Instead, other methods recognize their tokens and tickets with State.beforeJump, and Advance removes them later. An
// earlier lease blocks its name until its holder's deadline plus the holder's grace, so that a resource that checks no
// tokens does not get a second holder. A grace that is already running continues.
//
// Jump is called by the entry that restores a backup. Recovery calls it on a stopped node's state, between two calls of
// Apply. After an error, nothing has changed.
func (s *State) Jump(j Jump) error {
	to, err := j.To(s.index)
	if err != nil {
		return err
	}
	s.base += to - s.index // base is the sum of all jumps
	s.index, s.floor, s.restoreFloor = to, to, to
	s.blockedLeases = s.heldLeases
	// The jump has ended all waits, so no head is ready any more.
	s.readyHeads.Scan(func(d due) bool {
		s.scheduleHeadCheck(d.key)
		return true
	})
	s.updateReadyHeads()
	return nil
}

// RestoreFloor returns the floor that the newest jump has set, or 0 if the index has never jumped. Tokens and tickets
// up to it are from before that jump.
func (s *State) RestoreFloor() uint64 { return s.restoreFloor }

// beforeJump reports whether a token or ticket is from before the newest jump.
func (s *State) beforeJump(number uint64) bool { return number != 0 && number <= s.restoreFloor }

// hasHoldersBeforeJump reports whether the holders of l are from before the newest jump. Checking the oldest is enough:
// such a lease is not granted again, so it never has holders from both before and after.
func (s *State) hasHoldersBeforeJump(l *Lease) bool { return s.beforeJump(l.oldestHolderToken()) }

// holderSinceJump returns the holder of l with this token. It returns nil if there is none, or if a jump has ended it.
func (s *State) holderSinceJump(l *Lease, token uint64) *Holder {
	if s.beforeJump(token) {
		return nil
	}
	return l.holder(token)
}

// graceUntil returns the cluster time until which nobody is granted the lease, or 0 if no grace is running. If the
// lease has holders from before a jump, the time in which they block its name counts as a grace. It lasts until each of
// those holders has passed its deadline plus its own grace.
func (s *State) graceUntil(l *Lease) uint64 {
	until := l.GraceUntilMS
	if s.hasHoldersBeforeJump(l) {
		for _, h := range l.Holders {
			until = max(until, h.DeadlineMS+h.GraceMS)
		}
	}
	return until
}

// withBlockAsGrace returns the lease as readers should see it. If its holders are from before a jump, the result is a
// copy that has a grace in place of those holders.
func (s *State) withBlockAsGrace(l *Lease) *Lease {
	if !s.hasHoldersBeforeJump(l) {
		return l
	}
	shown := *l
	shown.Holders, shown.GraceUntilMS = nil, s.graceUntil(l)
	return &shown
}

// whyWaitEnded returns the reason for a wait that the caller already knows to have ended: a jump, or else its timeout.
func (s *State) whyWaitEnded(w *Waiter) fsmpb.Reason {
	if s.beforeJump(w.Ticket) {
		return fsmpb.Reason_REASON_RESTORED
	}
	return fsmpb.Reason_REASON_TIMEOUT
}

// hasWaitersBeforeJump reports whether any waiter is from before the newest jump.
func (s *State) hasWaitersBeforeJump() bool {
	ticket, _, ok := s.leaseByTicket.Min()
	return ok && s.beforeJump(ticket)
}

// dropWaitersBeforeJump removes up to limit waiters from before the newest jump, in the order of their tickets. It
// returns the unused part of limit.
func (s *State) dropWaitersBeforeJump(limit int) (remaining int) {
	for remaining = limit; remaining > 0 && s.hasWaitersBeforeJump(); remaining-- {
		ticket, name, _ := s.leaseByTicket.Min()
		w, _ := s.waiters.Get(waiterAt(name, ticket))
		s.endWait(w, fsmpb.Reason_REASON_RESTORED)
	}
	return remaining
}
