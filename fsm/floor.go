package fsm

import (
	"math"
	"sort"
)

// FloorLease tells operators which lease keeps tombstones from being removed. A tombstone stays until the floor reaches
// its watermark, and the floor stays below the oldest token on record. So a lease that is held for a long time keeps
// the tombstones of all keys that were deleted with newer tokens.
//
// Of the leases that have holders, FloorLease returns the one with the oldest token on record. watermarks is the number
// of tombstones that this lease keeps: those whose token is newer than the lease's, and is itself no longer on record.
// FloorLease examines at most 100 tokens, so that number can be too low. If it is 0, the lease is nil.
func (s *State) FloorLease() (oldest *Lease, watermarks int) {
	const maxTokens = 100
	previousToken, visited := uint64(0), 0
	// Visit the tokens on record, oldest first. Those up to restoreFloor are from before the last jump, and are
	// skipped. Once the lease is found, count the tombstones in each gap between two tokens on record.
	s.leaseByToken.Ascend(s.restoreFloor+1, func(token uint64, name string) bool {
		if oldest != nil {
			watermarks += s.tombstonesBetween(previousToken, token)
		} else if l, _ := s.leases.Get(name); l.HasHolders() { // skip ended leases, which Advance will remove
			oldest = l
		}
		previousToken = token
		visited++
		return visited < maxTokens
	})
	// If all tokens were visited, also count the tombstones above the newest one.
	if oldest != nil && visited < maxTokens {
		watermarks += s.tombstonesBetween(previousToken, math.MaxUint64)
	}
	if watermarks == 0 {
		return nil, 0
	}
	return oldest, watermarks
}

// tombstonesBetween counts the tombstones whose token is greater than token and less than next. A tombstone's token is
// the value that the floor must reach before it can be removed, which is usually its watermark.
func (s *State) tombstonesBetween(token, next uint64) int {
	// s.tombstones is sorted by that token (d.at), so a binary search counts the tombstones below a value.
	countBelow := func(at uint64) int {
		return sort.Search(s.tombstones.Len(), func(i int) bool {
			d, _ := s.tombstones.GetAt(i)
			return d.at >= at
		})
	}
	return countBelow(next) - countBelow(token+1)
}
