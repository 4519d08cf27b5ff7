package fsm

import (
	"math"
	"sort"
)

// FloorLease is the oldest live lease that keeps watermarks of deleted keys, and how many:
// of tokens that have left the record, while its own token holds the floor down below
// them. nil: there is none. It looks at 100 tokens, so the number can be too low.
func (s *State) FloorLease() (oldest *Lease, watermarks int) {
	const maxTokens = 100
	last, seen := uint64(0), 0
	// Visit the tokens on record, oldest first. Those up to restoreFloor are from before the last jump, and are
	// skipped. Once the lease is found, count the tombstones in each gap between two tokens on record.
	s.tokens.Ascend(s.restoreFloor+1, func(token uint64, name string) bool {
		if oldest != nil {
			watermarks += s.tombstonesBetween(last, token)
		} else if l, _ := s.leases.Get(name); l.HasHolders() { // skip ended leases, which Advance will remove
			oldest = l
		}
		last = token
		seen++
		return seen < maxTokens
	})
	// If all tokens were visited, also count the tombstones above the newest one.
	if oldest != nil && seen < maxTokens {
		watermarks += s.tombstonesBetween(last, math.MaxUint64)
	}
	if watermarks == 0 {
		return nil, 0
	}
	return oldest, watermarks
}

// tombstonesBetween counts the watermarks between two tokens, neither of which is counted.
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
