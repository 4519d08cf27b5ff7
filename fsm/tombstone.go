package fsm

// The record of a deleted key, its tombstone, has two jobs: it keeps the watermark (P5) and the owner (P16).
// The watermark is needed until the floor reaches it. But the owner may hold a newer token than
// that: an admin deletes without a token, and a shared lease leaves its oldest one.

// keepOwner makes a tombstone last until every token that its owner has now is off the record.
// Tokens that the owner gets later don't count, or a busy lease would keep its tombstones for ever.
// The key must not be in the state yet.
func (s *State) keepOwner(k *Key) {
	if !k.Present && s.format >= SinceUseFormat {
		k.ownerToken = s.newerOwnerToken(k)
	}
}

// newerOwnerToken is the newest token on record of the key's owner, if that is above the watermark; else 0.
func (s *State) newerOwnerToken(k *Key) uint64 {
	l, ok := s.leases.Get(k.Lease)
	if !ok {
		return 0
	}
	token := l.LastToken
	if l.HasHolders() {
		token = l.Holders[len(l.Holders)-1].Token
	}
	if token <= k.Watermark || s.writer(token).holder == nil {
		return 0
	}
	return token
}

// LosesOwner says whether deleting the key by prefix could take it from an owner that can still write.
// That is possible only until the cluster has recorded format 4.
func (s *State) LosesOwner(k *Key) bool {
	return s.format < SinceUseFormat && s.newerOwnerToken(k) != 0
}

// removalFloor returns the value that the floor must reach before the tombstone may be removed.
func (k *Key) removalFloor() uint64 { return max(k.Watermark, k.ownerToken) }
