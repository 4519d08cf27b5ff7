package fsm

import (
	"strings"

	"fencepost/fsm/fsmpb"
)

// This file has read-only queries by which a node learns, without proposing an entry, what has happened to earlier
// requests, or how an acquire would be refused.
//
// A parameter named id identifies a request: Key is its idempotency key, and Path its HTTP method and path.
// State.requests has the remembered requests, sorted by request key. A request key joins the idempotency key, the path
// and the principal in that order, with zero bytes between them.

// Remembered returns the remembered outcome of the principal's request with id's idempotency key and path, or nil if
// there is none. It does not compare the request digests, so the remembered request may have had different content.
func (s *State) Remembered(principal string, id *fsmpb.Request) *fsmpb.Outcome {
	if !hasIdempotencyKey(id) {
		return nil
	}
	return s.findRequest(principal, id).GetOutcome()
}

// RememberedByPrefix returns the remembered outcomes of the principal's requests to id.Path whose idempotency keys
// begin with id.Key. It examines at most limit records, including those of other principals and paths.
func (s *State) RememberedByPrefix(principal string, id *fsmpb.Request, limit int) (outcomes []*fsmpb.Outcome) {
	s.requests.Ascend(compressKey(id.Key), func(key shortKey, r packedRequest) bool {
		limit--
		if limit < 0 || !strings.HasPrefix(key.decompress(), id.Key) {
			return false
		}
		if record := r.unpack(); record.Principal == principal && record.Request.GetPath() == id.Path {
			outcomes = append(outcomes, record.Outcome)
		}
		return true
	})
	return outcomes
}

// RememberedFor returns the principals that have a remembered request with id's idempotency key and path. It examines
// at most limit ordinary records, and at most limit records of lanes.
func (s *State) RememberedFor(id *fsmpb.Request, limit int) (principals []string) {
	if !hasIdempotencyKey(id) {
		return nil
	}
	// Search twice: among the requests that have a record of their own, and among the records of lanes. In both kinds
	// of request key, the principal comes last. So the key for the empty principal ("") is a prefix of the keys for all
	// principals.
	for _, prefix := range []shortKey{requestKey("", id), laneKey("", id.Key)} {
		remaining := limit
		s.requests.Ascend(prefix, func(key shortKey, r packedRequest) bool {
			if remaining == 0 || !strings.HasPrefix(string(key), string(prefix)) {
				return false
			}
			remaining--
			if record := r.unpack(); record.Request.GetKey() == id.Key && record.Request.GetPath() == id.Path {
				principals = append(principals, record.Principal)
			}
			return true
		})
	}
	return principals
}

// AcquireKey returns the client-chosen idempotency key of the holder's acquire, or "" if the acquire had none. If the
// acquire was remembered in a lane, the result is only the name of the lane.
func (h *Holder) AcquireKey() string {
	key, _, _ := strings.Cut(h.requestKey.decompress(), "\x00")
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
	if ok && l.HasHolders() && (l.Slots != 1 || l.oldestLiveToken(s.clockMS) == 0) {
		return nil
	}
	if s.CanGrant(&fsmpb.Acquire{Name: name}) {
		return nil
	}
	return s.leaseHeld(name)
}
