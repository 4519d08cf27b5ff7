package fsm

import (
	"google.golang.org/protobuf/proto"

	"fencepost/fsm/fsmpb"
)

// MaxUnblock is how many names one Unblock may have.
const MaxUnblock = maxAdvance

// BlockedMS is how much longer a lease from before a restore or recovery keeps everybody from
// the name; 0: none does.
func (s *State) BlockedMS(name string) uint64 {
	l, ok := s.leases.Get(name)
	if !ok {
		return 0
	}
	return s.blockedMS(l)
}

func (s *State) blockedMS(l *Lease) uint64 {
	if !s.before(l.LastToken) {
		return 0
	}
	// For such a lease, graceUntil is the time by which all its holders' deadlines and graces have passed.
	return remainingMS(s.graceUntil(l), s.clockMS)
}

// A Block is a name that a lease from before a restore or recovery keeps from everybody.
type Block struct {
	Name   string
	Holder string // who was granted it last
	LeftMS uint64
}

// BlockOf returns what blocks a name; none if nothing does.
func (s *State) BlockOf(name string) []Block {
	if l, ok := s.leases.Get(name); ok {
		return s.blocks([]*Lease{l})
	}
	return nil
}

// Blocks returns those among the next limit leases after "after", in name order.
// The search goes on after next; "": it is complete.
func (s *State) Blocks(after string, limit int) (found []Block, next string) {
	page, more := scan(s.leases, "", after, limit, func(*Lease) bool { return true })
	if more {
		next = page[len(page)-1].Name
	}
	return s.blocks(page), next
}

func (s *State) blocks(leases []*Lease) (found []Block) {
	for _, l := range leases {
		if ms := s.blockedMS(l); ms > 0 {
			h := l.former
			if l.HasHolders() {
				h = l.Holders[len(l.Holders)-1]
			}
			found = append(found, Block{l.Name, h.Holder, ms})
		}
	}
	return found
}

// unblock frees the names of one entry. With a request, it adds them to the remembered outcome
// of that request's earlier entries. A finished request frees nothing more (P11).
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
	if earlier != nil && !earlier.Unblocking.GetMore() {
		return earlier
	}
	total := &fsmpb.Unblocking{RestoreFloor: c.RestoreFloor}
	if earlier != nil {
		total = proto.CloneOf(earlier.Unblocking)
	}
	total.More = c.More
	for _, b := range s.unblockNames(c.Names, total.RestoreFloor) {
		total.Count++
		if len(total.Names) < MaxUnblock {
			total.Names = append(total.Names, &fsmpb.FreedName{Name: b.Name, Holder: b.Holder, BlockedMs: b.LeftMS})
		}
	}
	o := &fsmpb.Outcome{Unblocking: total}
	if earlier == nil {
		s.remember(c.Principal, c.Request, o, false)
	} else {
		s.updateOutcome(c.Principal, c.Request, o, s.clockMS+KeepRequestMS) // the last argument is when to forget it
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
