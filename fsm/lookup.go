package fsm

import (
	"strings"

	"fencepost/fsm/fsmpb"
)

// Remembered is the outcome under a request's key, whatever its digest; nil: there is none.
func (s *State) Remembered(principal string, id *fsmpb.Request) *fsmpb.Outcome {
	if !remembered(id) {
		return nil
	}
	return s.request(principal, id).GetOutcome()
}

// RememberedByPrefix lists the outcomes of a principal's requests to the path of id, whose keys begin
// like its key. It looks at no more than limit requests, whoever has sent them.
func (s *State) RememberedByPrefix(principal string, id *fsmpb.Request, limit int) (outcomes []*fsmpb.Outcome) {
	s.requests.Ascend(shorten(id.Key), func(key shortKey, r request) bool {
		limit--
		if limit < 0 || !strings.HasPrefix(key.long(), id.Key) {
			return false
		}
		if all := r.record(); all.Principal == principal && all.Request.GetPath() == id.Path {
			outcomes = append(outcomes, all.Outcome)
		}
		return true
	})
	return outcomes
}

// RememberedFor lists the principals that have a record of this request's key and path. It looks at
// no more than limit records under the key itself, and as many of the key's lane.
func (s *State) RememberedFor(id *fsmpb.Request, limit int) (principals []string) {
	if !remembered(id) {
		return nil
	}
	for _, prefix := range []shortKey{requestKey("", id), laneKey("", id.Key)} {
		left := limit
		s.requests.Ascend(prefix, func(key shortKey, r request) bool {
			if left == 0 || !strings.HasPrefix(string(key), string(prefix)) {
				return false
			}
			left--
			if all := r.record(); all.Request.GetKey() == id.Key && all.Request.GetPath() == id.Path {
				principals = append(principals, all.Principal)
			}
			return true
		})
	}
	return principals
}

// AcquireKey is the Idempotency-Key that the holder's client has chosen; "": none.
func (h *Holder) AcquireKey() string {
	key, _, _ := strings.Cut(h.requestKey.long(), "\x00")
	return key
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
