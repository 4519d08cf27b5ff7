package fsm

import (
	"google.golang.org/protobuf/proto"

	"fencepost/fsm/fsmpb"
)

// A restore or recovery makes the index jump, and ends all leases. But their holders may still be working. So each of
// those leases blocks its name: nobody can acquire it until the lease's TTL and grace would have ended. This file lists
// such names, and applies the Unblock command, by which an admin ends the block early.

// MaxUnblock is the greatest number of names in one Unblock command. It equals the limit on the work of one Advance.
const MaxUnblock = maxAdvance

// BlockedMS returns how much longer a name is blocked, or 0 if it is not blocked.
func (s *State) BlockedMS(name string) uint64 {
	l, ok := s.leases.Get(name)
	if !ok {
		return 0
	}
	return s.blockedMS(l)
}

func (s *State) blockedMS(l *Lease) uint64 {
	// Only a lease that was last granted before the newest jump blocks its name.
	if !s.beforeJump(l.LastToken) {
		return 0
	}
	// For such a lease, graceUntil is the time by which all its holders' deadlines and graces have passed.
	return remainingMS(s.graceUntil(l), s.clockMS)
}

// A Block describes a name that nobody can acquire yet, because of a lease from before a restore or recovery.
type Block struct {
	Name   string
	Holder string // the label of the holder that was granted the lease last
	LeftMS uint64 // how much longer the name is blocked
}

// BlockOf returns a slice with the name's Block, or nil if the name is not blocked.
func (s *State) BlockOf(name string) []Block {
	if l, ok := s.leases.Get(name); ok {
		return s.blocks([]*Lease{l})
	}
	return nil
}

// Blocks examines up to limit leases whose names sort after "after", and returns the blocked ones in name order. To
// continue the search, pass next as "after". next is "" when no leases are left.
func (s *State) Blocks(after string, limit int) (found []Block, next string) {
	const anyPrefix = ""
	page, more := scan(s.leases, anyPrefix, after, limit, anyLease)
	if more {
		next = page[len(page)-1].Name
	}
	return s.blocks(page), next
}

// blocks returns a Block for each of the leases that blocks its name.
func (s *State) blocks(leases []*Lease) (found []Block) {
	for _, l := range leases {
		if ms := s.blockedMS(l); ms > 0 {
			// Name the newest holder, or the former holder if none is left.
			h := l.former
			if l.HasHolders() {
				h = l.Holders[len(l.Holders)-1]
			}
			found = append(found, Block{l.Name, h.Holder, ms})
		}
	}
	return found
}

// unblock unblocks the names of one command.
//
// One request may need several commands, of which all but the last have More set. If the request has an idempotency
// key, its remembered outcome adds up the names of all its commands. Once the last has been applied, a retry gets that
// outcome and unblocks nothing more (P11).
func (s *State) unblock(c *fsmpb.Unblock) *fsmpb.Outcome {
	if len(c.Names) > MaxUnblock {
		return invalid("names")
	}
	// Without an idempotency key, nothing is remembered, and the outcome lists only this command's names.
	if !hasIdempotencyKey(c.Request) {
		o := &fsmpb.Outcome{}
		for _, b := range s.unblockNames(c.Names, c.RestoreFloor) {
			o.Unblocked = append(o.Unblocked, b.Name)
		}
		return o
	}
	// earlier is nil for the request's first command. Otherwise it is the outcome so far, or a refusal if the
	// idempotency key is reused or has expired.
	earlier, _ := s.checkRetry(c.Principal, c.Request)
	if earlier != nil && !earlier.Unblocking.GetMore() { // a finished request, or such a refusal
		return earlier
	}
	soFar := &fsmpb.Unblocking{RestoreFloor: c.RestoreFloor}
	if earlier != nil {
		soFar = proto.CloneOf(earlier.Unblocking)
	}
	soFar.More = c.More
	for _, b := range s.unblockNames(c.Names, soFar.RestoreFloor) {
		soFar.Count++
		if len(soFar.Names) < MaxUnblock { // all names are counted, but only the first ones are listed
			soFar.Names = append(soFar.Names, &fsmpb.FreedName{Name: b.Name, Holder: b.Holder, BlockedMs: b.LeftMS})
		}
	}
	o := &fsmpb.Outcome{Unblocking: soFar}
	if earlier == nil {
		s.remember(c.Principal, c.Request, o, keepUsualTime)
	} else {
		s.updateOutcome(c.Principal, c.Request, o, s.clockMS+KeepRequestMS)
	}
	return o
}

// unblockNames removes the holders and the grace of each name that is blocked, and returns the blocks that it has
// ended. It never touches a lease that was granted after the jump. It grants nothing: waiters are left to the next
// Advances (P2, P12).
//
// restoreFloor identifies the jump that the caller means, by the index to which it led. If that is not the newest jump
// (s.restoreFloor), nothing is unblocked.
func (s *State) unblockNames(names []string, restoreFloor uint64) (freed []Block) {
	if restoreFloor != s.restoreFloor {
		return nil
	}
	for _, name := range names {
		l, ok := s.leases.Get(name)
		if !ok || s.blockedMS(l) == 0 {
			continue
		}
		freed = append(freed, s.BlockOf(name)...)
		for l.HasHolders() {
			l = s.removeHolder(l, l.Holders[0], fsmpb.Reason_REASON_RESTORED, s.clockMS)
		}
		unblocked := *l
		unblocked.GraceUntilMS = 0
		s.setLease(name, &unblocked)
	}
	return freed
}
