package fsm

import (
	"strings"

	"fencepost/fsm/fsmpb"
)

// Remembered is the outcome under a request's key, whatever its digest; nil: there is none.
func (s *State) Remembered(principal string, id *fsmpb.Request) *fsmpb.Outcome {
	if !hasIdempotencyKey(id) {
		return nil
	}
	return s.findRequest(principal, id).GetOutcome()
}

// RememberedByPrefix lists the outcomes of a principal's requests to the path of id, whose keys begin
// like its key. It looks at no more than limit requests, whoever has sent them.
func (s *State) RememberedByPrefix(principal string, id *fsmpb.Request, limit int) (outcomes []*fsmpb.Outcome) {
	s.requests.Ascend(shorten(id.Key), func(key shortKey, r request) bool {
		limit--
		if limit < 0 || !strings.HasPrefix(key.long(), id.Key) {
			return false
		}
		if record := r.record(); record.Principal == principal && record.Request.GetPath() == id.Path {
			outcomes = append(outcomes, record.Outcome)
		}
		return true
	})
	return outcomes
}

// RememberedFor lists the principals that have a record of this request's key and path. It looks at
// no more than limit records under the key itself, and as many of the key's lane.
func (s *State) RememberedFor(id *fsmpb.Request, limit int) (principals []string) {
	if !hasIdempotencyKey(id) {
		return nil
	}
	for _, prefix := range []shortKey{requestKey("", id), laneKey("", id.Key)} {
		remaining := limit
		s.requests.Ascend(prefix, func(key shortKey, r request) bool {
			if remaining == 0 || !strings.HasPrefix(string(key), string(prefix)) {
				return false
			}
			remaining--
			if record := r.record(); record.Request.GetKey() == id.Key && record.Request.GetPath() == id.Path {
				principals = append(principals, record.Principal)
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

// LeaseHeldOutcome returns the lease_held refusal that an exclusive acquire would get now. It returns nil if only
// applying the acquire can tell the outcome, which is so in three cases:
//
//   - The lease has holders, and is shared (Slots is not 1).
//   - The lease has holders, but all of them have expired (there is no oldest live token).
//   - The lease can be granted now.
func (s *State) LeaseHeldOutcome(name string) *fsmpb.Outcome {
	l, ok := s.leases.Get(name)
	if ok && l.HasHolders() && (l.Slots != 1 || l.oldestLiveToken(s.clockMS) == 0) || s.CanGrant(&fsmpb.Acquire{Name: name}) {
		return nil
	}
	return s.leaseHeld(name)
}
