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
	return left(s.graceUntil(l), s.clockMS)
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
			if l.Live() {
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
	if !remembered(c.Request) {
		o := &fsmpb.Outcome{}
		for _, b := range s.free(c.Names, c.RestoreFloor) {
			o.Unblocked = append(o.Unblocked, b.Name)
		}
		return o
	}
	earlier, _ := s.repeated(c.Principal, c.Request)
	if earlier != nil && !earlier.Unblocking.GetMore() {
		return earlier
	}
	total := &fsmpb.Unblocking{RestoreFloor: c.RestoreFloor}
	if earlier != nil {
		total = proto.CloneOf(earlier.Unblocking)
	}
	total.More = c.More
	for _, b := range s.free(c.Names, total.RestoreFloor) {
		total.Count++
		if len(total.Names) < MaxUnblock {
			total.Names = append(total.Names, &fsmpb.FreedName{Name: b.Name, Holder: b.Holder, BlockedMs: b.LeftMS})
		}
	}
	o := &fsmpb.Outcome{Unblocking: total}
	if earlier == nil {
		s.remember(c.Principal, c.Request, o, false)
	} else {
		s.decide(c.Principal, c.Request, o, s.clockMS+KeepRequestMS)
	}
	return o
}

// free ends holders from before the jump that set restoreFloor, and their graces. It never touches a
// lease that was granted since. Waiters are left to the next Advances (P2, P12).
func (s *State) free(names []string, restoreFloor uint64) (freed []Block) {
	if restoreFloor != s.restored {
		return nil
	}
	for _, name := range names {
		l, ok := s.leases.Get(name)
		if !ok || s.blockedMS(l) == 0 {
			continue
		}
		freed = append(freed, s.BlockOf(name)...)
		for l.Live() {
			l = s.end(l, l.Holders[0], fsmpb.Reason_REASON_RESTORED, s.clockMS)
		}
		free := *l
		free.GraceUntilMS = 0
		s.setLease(name, &free)
	}
	return freed
}
