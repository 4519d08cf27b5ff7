package fsm

// A tombstone is the record of a deleted key. It keeps the key's watermark (P5) and its owner (P16).
//
// A tombstone is normally removed once the floor reaches its watermark, because the floor then refuses the same tokens.
// But the owner may have a token that is newer than the watermark, and must keep the key while that token can write.
// This file makes the tombstone stay until the floor has reached that token too, by storing it in Key.ownerToken.
//
// The owner can have such a token in two cases. An admin's deletion by prefix leaves the watermark as it was. And a
// write under a shared lease sets the watermark only to the lease's oldest live token.

// keepTombstoneOwner makes a tombstone stay until none of the tokens that its owner has now is on record. Tokens that
// the owner gets later don't count, or a busy lease would keep its tombstones for ever.
//
// keepTombstoneOwner changes k, so it must be called before k is stored. It does nothing if k has a value (Present). It
// also does nothing until the cluster has recorded log format 4 (SinceUseFormat), which introduced ownerToken.
func (s *State) keepTombstoneOwner(k *Key) {
	if !k.Present && s.format >= SinceUseFormat {
		k.ownerToken = s.newerOwnerToken(k)
	}
}

// newerOwnerToken returns the newest token of the lease that owns k, if that token is on record and above k's
// watermark. Otherwise it returns 0.
func (s *State) newerOwnerToken(k *Key) uint64 {
	l, ok := s.leases.Get(k.Lease)
	if !ok {
		return 0
	}
	// Take the token of the newest holder. If there are no holders, take the last token granted for the lease.
	token := l.LastToken
	if l.HasHolders() {
		token = l.Holders[len(l.Holders)-1].Token
	}
	if token <= k.Watermark || !s.writerOf(token).onRecord() {
		return 0
	}
	return token
}

// removalFloor returns the value that the floor must reach before the tombstone may be removed.
func (k *Key) removalFloor() uint64 { return max(k.Watermark, k.ownerToken) }
