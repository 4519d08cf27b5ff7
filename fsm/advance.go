package fsm

import (
	"math"

	"fencepost/fsm/fsmpb"
)

// This file applies the Advance command, which does the work that becomes due as time passes. It also has the methods
// by which the leader decides when to propose the next Advance.
//
// The State lists this work in sorted indexes, whose Min is the item that is due first:
//
//   - deadlines: the holders, by the time at which they expire.
//   - expiries: the graces and waits, by the time at which they end.
//   - leaseRemovals: the ended leases, by the time at which their records are removed.
//   - requestRemovals: the remembered requests, by the time at which they are forgotten (goneMS).
//   - tombstones: the tombstones, by the value that the floor must reach before they can be removed.
//   - readyHeads: the heads of queues that can be granted their lease now, by ticket.
//
// In all but requestRemovals, the items are of the type due. due.at is the number by which they are sorted. due.key is
// the name of a lease, or a tombstone's key. due.token is a holder's token or a waiter's ticket.

// maxAdvance limits how many items one Advance ends or removes, so that it does not delay the entries behind it. The
// leader proposes further ones while anything is due.
const maxAdvance = 1000

// advance applies an Advance command. In this order, it:
//
//   - drops the staging of a restore that has timed out;
//   - ends the waits from before a jump;
//   - ends the holders, graces and waits whose deadlines have passed, earliest first;
//   - removes the ended leases and remembered requests that have been kept long enough, earliest first;
//   - removes the tombstones that the floor has reached;
//   - grants a lease to one waiter: of those that can be granted, the one with the lowest ticket.
func (s *State) advance() *fsmpb.Outcome {
	s.dropExpiredStaging()
	budgetLeft := s.dropWaitersBeforeJump(maxAdvance)
	for ; budgetLeft > 0; budgetLeft-- {
		d, ok := s.nextExpiry()
		if !ok || d.at > s.clockMS {
			break
		}
		s.expire(d)
	}
	// If the budget is used up, a queue may still be full of waits that have timed out. Before it grants, grantHead
	// removes all of those, regardless of the budget. So in that case, the grant at the end of this function is left to
	// a later Advance.
	backlog := budgetLeft == 0
	for ; budgetLeft > 0; budgetLeft-- {
		// Remove the next lease record or the next remembered request, whichever is due first.
		lease, hasLease := s.leaseRemovals.Min()
		request, hasRequest := s.requestRemovals.Min()
		if hasLease && lease.at <= s.clockMS && (!hasRequest || lease.at <= request.goneMS()) {
			s.removeLease(lease.key)
		} else if hasRequest && request.goneMS() <= s.clockMS {
			s.removeRequest(request)
		} else {
			break
		}
	}
	s.raiseFloor() // the oldest tokens may no longer be on record after the changes above
	for ; budgetLeft > 0; budgetLeft-- {
		// A token at or below the floor is refused for every key, so such a watermark is no longer needed.
		d, ok := s.tombstones.Min()
		if !ok || d.at > s.floor {
			break
		}
		s.removeKey(d.key)
	}
	s.updateReadyHeads() // the changes above may have made queue heads grantable
	if d, ok := s.readyHeads.Min(); ok && !backlog {
		s.grantHead(d.key)
	}
	return &fsmpb.Outcome{}
}

// expire ends a wait, a grace or a holder whose deadline has passed.
func (s *State) expire(d due) {
	switch d.kind {
	case dueWait:
		if w, ok := s.waiters.Get(waiterAt(d.key, d.token)); ok {
			s.endWait(w, s.whyWaitEnded(w))
		}
	case dueGrace:
		if l, ok := s.leases.Get(d.key); ok {
			s.clearEndedGrace(l)
		}
	case dueHolder:
		if l, ok := s.leases.Get(d.key); ok {
			s.removeHolder(l, l.holder(d.token), fsmpb.Reason_REASON_EXPIRED, d.at)
		}
	}
}

// NextExpiryMS returns the cluster time from which an Advance has work that clients may be waiting for: a holder, grace
// or wait to end, or a waiter to grant. It returns false if no such work is pending.
func (s *State) NextExpiryMS() (uint64, bool) {
	if s.readyHeads.Len() > 0 || s.hasWaitersBeforeJump() {
		return s.clockMS, true
	}
	d, ok := s.nextExpiry()
	return d.at, ok
}

// nextExpiry returns the holder, grace or wait with the earliest deadline, or false if there is none.
func (s *State) nextExpiry() (due, bool) {
	d, ok := s.expiries.Min()
	// The holder comes first, unless there is a grace or wait that ends earlier.
	if h, hasHolder := s.deadlines.Min(); hasHolder && (!ok || h.at <= d.at) {
		return h, true
	}
	return d, ok
}

// NextRemovalMS returns the cluster time from which an Advance has records to remove. It returns false if no removal is
// pending.
func (s *State) NextRemovalMS() (uint64, bool) {
	if d, ok := s.tombstones.Min(); ok && d.at <= s.floor {
		return s.clockMS, true
	}
	next, pending := uint64(math.MaxUint64), false
	consider := func(at uint64) { next, pending = min(next, at), true }
	if d, ok := s.leaseRemovals.Min(); ok {
		consider(d.at)
	}
	if r, ok := s.requestRemovals.Min(); ok {
		consider(r.goneMS())
	}
	if s.staging != nil {
		consider(s.staging.deadlineMS)
	}
	return next, pending
}

// RemovesMany reports whether so many records of one kind are due for removal that they would use at least half of an
// Advance's budget. The leader should then propose the next Advance without delay.
func (s *State) RemovesMany() bool {
	const manyOfOneKind = maxAdvance / 2
	// Each index is sorted, so if its item at position manyOfOneKind-1 is due, all items before that one are due too.
	if r, ok := s.requestRemovals.GetAt(manyOfOneKind - 1); ok && r.goneMS() <= s.clockMS {
		return true
	}
	d, ok := s.leaseRemovals.GetAt(manyOfOneKind - 1)
	if ok && d.at <= s.clockMS {
		return true
	}
	d, ok = s.tombstones.GetAt(manyOfOneKind - 1)
	return ok && d.at <= s.floor
}

// HasDeadline reports whether anything in the state waits for a cluster time. If so, the leader must keep committing
// entries, because only entries move the clock.
func (s *State) HasDeadline() bool {
	return s.deadlines.Len() > 0 || s.expiries.Len() > 0 || s.leaseRemovals.Len() > 0 || s.requestRemovals.Len() > 0 || s.staging != nil
}
