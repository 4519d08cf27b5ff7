package fsm

import (
	"math"

	"fencepost/fsm/fsmpb"
)

// maxAdvance bounds the work of one Advance, so that no entry holds up those
// behind it. The leader proposes another while something is due.
const maxAdvance = 1000

// advance ends waits from before a restore and leases, graces and waits whose time
// is up, then removes records
// that have been kept long enough, each in the order of their deadlines; and it
// grants one waiter, the one with the lowest ticket of those that can be. A staged
// backup that nobody completes goes, too.
func (s *State) advance() *fsmpb.Outcome {
	s.dropExpiredStaging()
	budget := s.dropWaitersBeforeJump(maxAdvance) // returns how much of maxAdvance is left
	for ; budget > 0; budget-- {
		d, ok := s.nextExpiry()
		if !ok || d.at > s.clockMS {
			break
		}
		s.expire(d)
	}
	// If the budget is used up, a queue may still be full of waits that have timed out. Before it grants, grantHead
	// removes all of those, regardless of the budget. So in that case, the grant at the end of this function is left to
	// a later Advance.
	backlog := budget == 0
	for ; budget > 0; budget-- {
		// Remove the next lease record or the next remembered request, whichever is due first.
		d, hasLease := s.leaseRemovals.Min()
		r, done := s.requestRemovals.Min() // done is true if there is such a request
		if hasLease && d.at <= s.clockMS && (!done || d.at <= r.goneMS()) {
			s.setLease(d.key, nil)
		} else if done && r.goneMS() <= s.clockMS {
			s.removeRequest(r)
		} else {
			break
		}
	}
	s.raiseFloor()
	for ; budget > 0; budget-- {
		// At or below the floor a token is refused on every key anyway.
		d, ok := s.tombstones.Min()
		if !ok || d.at > s.floor {
			break
		}
		s.setKey(d.key, nil)
	}
	s.updateReady() // the changes above may have made queue heads grantable
	if d, ok := s.ready.Min(); ok && !backlog {
		s.grantHead(d.key)
	}
	return &fsmpb.Outcome{}
}

// expire ends a wait, a grace or a holder whose deadline has passed.
func (s *State) expire(d due) {
	switch d.kind {
	case dueWait:
		if w, ok := s.waiters.Get(waiterAt(d.key, d.token)); ok {
			s.leave(w, s.whyWaitEnded(w)) // removes the waiter from its queue without a grant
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

// NextExpiryMS is the cluster time from which an Advance has somebody to end or
// to grant, whom others wait for.
func (s *State) NextExpiryMS() (uint64, bool) {
	if s.ready.Len() > 0 || s.hasWaitersBeforeJump() {
		return s.clockMS, true
	}
	d, ok := s.nextExpiry()
	return d.at, ok
}

// nextExpiry is the first of the holders, graces and waits that will be over.
func (s *State) nextExpiry() (due, bool) {
	d, ok := s.expiries.Min()
	// The holder comes first, unless there is a grace or wait that ends earlier.
	if h, hasHolder := s.deadlines.Min(); hasHolder && (!ok || h.at <= d.at) {
		return h, true
	}
	return d, ok
}

// NextRemovalMS is the cluster time from which an Advance has records to remove.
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

// RemovesMany says that an Advance has as many records to remove as it may, or nearly:
// another should follow at once.
func (s *State) RemovesMany() bool {
	const many = maxAdvance / 2 // of one kind
	// Each index is sorted, so if its item at position many-1 is due, all items before that one are due too.
	if r, ok := s.requestRemovals.GetAt(many - 1); ok && r.goneMS() <= s.clockMS {
		return true
	}
	d, ok := s.leaseRemovals.GetAt(many - 1)
	if ok && d.at <= s.clockMS {
		return true
	}
	d, ok = s.tombstones.GetAt(many - 1)
	return ok && d.at <= s.floor
}

// HasDeadline says whether the clock must be kept moving.
func (s *State) HasDeadline() bool {
	return s.deadlines.Len() > 0 || s.expiries.Len() > 0 || s.leaseRemovals.Len() > 0 || s.requestRemovals.Len() > 0 || s.staging != nil
}
