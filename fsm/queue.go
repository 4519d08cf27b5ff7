package fsm

import (
	"cmp"

	"fencepost/fsm/fsmpb"
	"fencepost/fsm/internal/table"
)

// This file keeps the queues of waiters, and applies the Cancel command. Only the head of a queue, the waiter with the
// lowest ticket, can be granted the lease. State.readyHeads lists the heads that can be granted now, so that Advance
// need not search for them.
//
// It uses these names from other files:
//
//   - A due is an item of pending work: {sort order, kind, lease name, ticket}. State.expiries has one for the timeout
//     of each wait, and State.readyHeads has one for each head that can be granted, sorted by its ticket.
//   - remember stores the outcome of a request for its retries. updateOutcome replaces a remembered outcome, and sets
//     the time at which the request is forgotten.

// A Waiter is an acquire in the queue of a lease. Its ticket, the index of the entry that queued it, determines its
// place (P12). A Waiter is never changed once it is in a State.
type Waiter struct {
	Ticket uint64
	// UntilMS is the cluster time at which the wait times out.
	UntilMS uint64
	Acquire *fsmpb.Acquire // the queued request

	hash uint64 // the cached result of digest
}

func (w *Waiter) requestKey() shortKey { return requestKey(w.Acquire.Principal, w.Acquire.Request) }

// A queue summarizes the waiters of one lease. The waiters themselves are in State.waiters.
type queue struct {
	length      int
	readyTicket uint64 // the ticket under which the head is listed in State.readyHeads; 0 if it is not listed
}

func newWaiterTree() table.Tree[*Waiter] {
	before := func(a, b *Waiter) bool {
		return cmp.Or(cmp.Compare(a.Acquire.Name, b.Acquire.Name), cmp.Compare(a.Ticket, b.Ticket)) < 0
	}
	return table.NewTree(before)
}

// Waiters returns up to limit waiters of a lease, in the order in which they will be granted.
func (s *State) Waiters(name string, limit int) (waiters []*Waiter) {
	s.waiters.Ascend(waiterAt(name, 0), func(w *Waiter) bool {
		if w.Acquire.Name != name || len(waiters) == limit {
			return false
		}
		waiters = append(waiters, w)
		return true
	})
	return waiters
}

// Waiter returns the waiter with this ticket, if it still waits for the lease.
func (s *State) Waiter(name string, ticket uint64) (*Waiter, bool) {
	return s.waiters.Get(waiterAt(name, ticket))
}

// AllWaiters calls visit for each waiter of each lease, until visit returns false.
func (s *State) AllWaiters(visit func(*Waiter) bool) { s.waiters.Scan(visit) }

// QueueLength returns the number of waiters of a lease.
func (s *State) QueueLength(name string) int {
	q, _ := s.queues.Get(name)
	return q.length
}

// GrantableCount returns how many leases have a waiter that an Advance can grant now.
func (s *State) GrantableCount() int { return s.readyHeads.Len() }

// waiterAt returns a placeholder with which to search State.waiters for a lease name and ticket.
func waiterAt(name string, ticket uint64) *Waiter {
	return &Waiter{Ticket: ticket, Acquire: &fsmpb.Acquire{Name: name}}
}

// setWaiter adds a waiter, or replaces the one with the same ticket, and updates all indexes. It is the only way in
// which a waiter enters the state.
func (s *State) setWaiter(w *Waiter) {
	name := w.Acquire.Name
	old, existed := s.waiters.Set(w)
	if existed {
		s.digestSum -= old.hash
		s.expiries.Delete(due{old.UntilMS, dueWait, name, old.Ticket})
	} else {
		s.leaseByTicket.Set(w.Ticket, name)
		q, _ := s.queues.Get(name)
		q.length++
		s.queues.Set(name, q)
	}
	w.hash = w.digest()
	s.digestSum += w.hash
	s.expiries.Set(due{w.UntilMS, dueWait, name, w.Ticket})
	s.scheduleHeadCheck(name)
}

// removeWaiter removes a waiter from its queue and from all indexes.
func (s *State) removeWaiter(w *Waiter) {
	name := w.Acquire.Name
	s.waiters.Delete(w)
	s.leaseByTicket.Delete(w.Ticket)
	s.digestSum -= w.hash
	s.expiries.Delete(due{w.UntilMS, dueWait, name, w.Ticket})
	q, _ := s.queues.Get(name)
	q.length--
	s.queues.Set(name, q)
	s.scheduleHeadCheck(name)
}

// scheduleHeadCheck records that a lease or its queue has changed, so that updateReadyHeads checks again whether the
// head of the queue can be granted.
func (s *State) scheduleHeadCheck(name string) {
	if _, ok := s.queues.Get(name); ok {
		s.headsToCheck = append(s.headsToCheck, name)
	}
}

// updateReadyHeads brings State.readyHeads up to date for the leases in headsToCheck, and drops their queues if those
// are empty. It changes only derived data, so it does not affect the state digest.
func (s *State) updateReadyHeads() {
	for _, name := range s.headsToCheck {
		q, ok := s.queues.Get(name)
		if !ok {
			continue
		}
		oldReadyTicket := q.readyTicket
		q.readyTicket = 0
		if w := s.head(name); w != nil && !s.beforeJump(w.Ticket) && s.hasRoomFor(name, w.Acquire) {
			q.readyTicket = w.Ticket
		}
		if oldReadyTicket != q.readyTicket && oldReadyTicket != 0 {
			s.readyHeads.Delete(due{oldReadyTicket, dueGrant, name, 0})
		}
		if oldReadyTicket != q.readyTicket && q.readyTicket != 0 {
			s.readyHeads.Set(due{q.readyTicket, dueGrant, name, 0})
		}
		if q.length == 0 {
			s.queues.Delete(name)
		} else {
			s.queues.Set(name, q)
		}
	}
	s.headsToCheck = s.headsToCheck[:0]
}

// head returns the waiter of a lease that has the lowest ticket, or nil if the lease has no waiters.
func (s *State) head(name string) (w *Waiter) {
	if _, ok := s.queues.Get(name); !ok {
		return nil
	}
	s.waiters.Ascend(waiterAt(name, 0), func(first *Waiter) bool {
		if first.Acquire.Name == name {
			w = first
		}
		return false
	})
	return w
}

// hasRoomFor reports whether the lease could be granted to the request if nobody waited ahead of it. No grace may be
// running, and the name must not be blocked. If the lease has holders, the request must state the same number of slots
// as the lease, and enough of those must be free.
func (s *State) hasRoomFor(name string, c *fsmpb.Acquire) bool {
	l, ok := s.leases.Get(name)
	switch {
	case !ok:
		return true
	case l.GraceUntilMS != 0 || s.hasHoldersBeforeJump(l):
		return false
	case !l.HasHolders():
		return true
	}
	return l.Slots == slotsOf(c) && l.Used()+takeOf(c) <= l.Slots
}

// CanGrant reports whether the request would be granted without waiting.
func (s *State) CanGrant(c *fsmpb.Acquire) bool {
	return s.QueueLength(c.Name) == 0 && s.hasRoomFor(c.Name, c)
}

// slotsOf returns how many slots the request wants the lease to have, and takeOf how many of them it takes. Both
// default to 1.
func slotsOf(c *fsmpb.Acquire) uint64 { return max(c.Slots, 1) }
func takeOf(c *fsmpb.Acquire) uint64  { return max(c.Take, 1) }

// enqueue puts the requester at the end of the queue.
func (s *State) enqueue(c *fsmpb.Acquire) *fsmpb.Outcome {
	w := &Waiter{Ticket: s.index, UntilMS: s.clockMS + c.WaitMs, Acquire: c}
	s.setWaiter(w)
	s.emitQueueEvent(EventQueued, w, fsmpb.Reason_REASON_NONE, nil)
	o := &fsmpb.Outcome{Code: fsmpb.Code_CODE_QUEUED, Name: c.Name, Ticket: w.Ticket}
	s.remember(c.Principal, c.Request, o, keepWhileActive)
	return o
}

// resumeWait handles the retry of a queued acquire, whose remembered outcome is o. The waiter keeps its place, its
// timeout starts again with the retry's WaitMs, and resumeWait returns o.
//
// If the retry's WaitMs is 0, the wait times out immediately, and resumeWait returns the lease_held refusal.
func (s *State) resumeWait(c *fsmpb.Acquire, o *fsmpb.Outcome) *fsmpb.Outcome {
	w, ok := s.waiters.Get(waiterAt(c.Name, o.Ticket))
	if !ok {
		return o
	}
	next := *w
	next.UntilMS = s.clockMS + c.WaitMs
	s.setWaiter(&next)
	if c.WaitMs == 0 {
		return s.endWait(&next, fsmpb.Reason_REASON_TIMEOUT)
	}
	return o
}

// dropEndedHeads removes waiters from the front of a queue as long as they have timed out or are from before a jump. It
// must be called before the head is considered for a grant.
func (s *State) dropEndedHeads(name string) {
	for {
		w := s.head(name)
		if w == nil || s.stillWaits(w) {
			return
		}
		s.endWait(w, s.whyWaitEnded(w))
	}
}

func (s *State) stillWaits(w *Waiter) bool { return w.UntilMS > s.clockMS && !s.beforeJump(w.Ticket) }

// endWait removes a waiter from its queue without a grant. It remembers and returns the final outcome of the acquire,
// which is lease_held after a timeout, and cancelled otherwise.
func (s *State) endWait(w *Waiter, why fsmpb.Reason) *fsmpb.Outcome {
	s.removeWaiter(w)
	o := &fsmpb.Outcome{Code: fsmpb.Code_CODE_CANCELLED, Name: w.Acquire.Name}
	switch why {
	case fsmpb.Reason_REASON_TIMEOUT:
		o = s.leaseHeld(w.Acquire.Name)
	case fsmpb.Reason_REASON_RESTORED:
		o.Reason = why
	}
	s.updateOutcome(w.Acquire.Principal, w.Acquire.Request, o, s.clockMS+KeepRequestMS)
	s.emitQueueEvent(EventDequeued, w, why, o)
	return o
}

// emitQueueEvent emits the event for a waiter that joins or leaves a queue. o is the final outcome of a waiter that
// leaves, and nil for one that joins.
func (s *State) emitQueueEvent(kind EventKind, w *Waiter, why fsmpb.Reason, o *fsmpb.Outcome) {
	c := w.Acquire
	e := Event{
		Kind: kind, Name: c.Name, Holder: c.Holder, Ticket: w.Ticket, Reason: why,
		Slots: slotsOf(c), Take: takeOf(c), QueueLength: s.QueueLength(c.Name),
	}
	// Decided passes the final outcome to the node, at which the client's request may still be open.
	if o != nil {
		e.Decided = &Decision{string(w.requestKey()), o, c}
	}
	s.emit(e)
}

// grantHead grants the lease to the head of its queue, if the lease has room for it. It grants to no further waiter,
// because an entry makes at most one grant (P2, P12).
func (s *State) grantHead(name string) {
	s.dropEndedHeads(name)
	w := s.head(name)
	if w == nil || !s.hasRoomFor(name, w.Acquire) {
		return
	}
	s.removeWaiter(w)
	s.grant(w.Acquire, w)
}

// cancel undoes the acquire that c.Request identifies: it removes its waiter, or releases its grant.
//
// A client's cancel has Attempt 0, and always applies. The leader cancels by itself when a client has disconnected, and
// sets Attempt to the attempt that was abandoned. Such a cancel does nothing if the client has retried since.
func (s *State) cancel(c *fsmpb.Cancel) *fsmpb.Outcome {
	switch {
	case !nameOK(c.Name):
		return invalid("name")
	case !hasIdempotencyKey(c.Request):
		return invalid("request")
	}
	s.expireHoldersAndGrace(c.Name)
	defer s.grantHead(c.Name) // an expiry or this cancel may make room for a waiter
	o := &fsmpb.Outcome{Name: c.Name}
	acquire := s.findRequest(c.Principal, c.Request)
	byLeader := c.Attempt != 0
	switch {
	case acquire == nil && byLeader:
		return o // the acquire has been forgotten: nothing to undo
	case acquire == nil && (!s.idempotencyKeyUsable(c.Request) || s.laneOf(c.Principal, c.Request).hasMovedOn()):
		return keyExpired() // the acquire may have been applied and forgotten, so its grant can't be found
	case acquire == nil:
		// The cancel has arrived before its acquire. Remember the acquire as cancelled, so that it is refused when it
		// arrives.
		cancelled := &fsmpb.Outcome{Code: fsmpb.Code_CODE_CANCELLED, Name: c.Name}
		s.remember(c.Principal, &fsmpb.Request{Key: c.Request.Key, Path: c.Request.Path, UntilMs: c.Request.UntilMs}, cancelled, keepUsualTime)
		o.Cancelled = true
		return o
	case byLeader && acquire.Attempt > c.Attempt: // the client has retried since
		return o
	}
	switch acquire.Outcome.Code {
	case fsmpb.Code_CODE_CANCELLED:
		o.Cancelled = true
	case fsmpb.Code_CODE_QUEUED:
		if w, ok := s.waiters.Get(waiterAt(c.Name, acquire.Outcome.Ticket)); ok {
			s.endWait(w, fsmpb.Reason_REASON_CANCELLED)
			o.Cancelled = true
		}
	case fsmpb.Code_CODE_OK:
		l, ok := s.leases.Get(c.Name)
		if !ok {
			break
		}
		// c.Request might identify a write or release instead of an acquire, and their outcomes can have a token too.
		// Only a grant has a token that equals the index of its own entry.
		granted := acquire.Outcome.Token == acquire.Outcome.Index
		h := s.releasableHolder(l, acquire.Outcome.Token)
		if h == nil || !granted {
			break
		}
		// If the holder had already expired, its token is released too, but the acquire does not count as cancelled.
		if wasCurrent := s.releaseHolder(l, h); wasCurrent {
			cancelled := &fsmpb.Outcome{Code: fsmpb.Code_CODE_CANCELLED, Name: c.Name, Token: h.Token}
			s.updateOutcome(c.Principal, c.Request, cancelled, s.clockMS+KeepRequestMS)
			o.Cancelled = true
		}
	}
	return o
}
