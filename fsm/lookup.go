package fsm

import "fencepost/fsm/fsmpb"

// Remembered is the outcome under a request's key, whatever its digest; nil: there is none.
func (s *State) Remembered(principal string, id *fsmpb.Request) *fsmpb.Outcome {
	if !remembered(id) {
		return nil
	}
	return s.request(principal, id).GetOutcome()
}

// Taken is the outcome lease_held that an acquire of one slot would get now. Nil: the lease is
// free or shared, or its holder is overdue.
func (s *State) Taken(name string) *fsmpb.Outcome {
	l, ok := s.leases.Get(name)
	if ok && l.Live() && (l.Slots != 1 || l.oldest(s.clockMS) == 0) || s.Free(&fsmpb.Acquire{Name: name}) {
		return nil
	}
	return s.taken(name)
}
