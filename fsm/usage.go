package fsm

import (
	"bufio"
	"crypto/sha256"
	"io"

	"fencepost/fsm/fsmpb"
)

// This file computes figures for admission control and for operators. The outcome of an entry never depends on them.

// owners counts how many keys with a value each lease owns. It identifies a lease by a 16-bit hash of its name, which
// keeps the map below 1 MiB however many leases there are. Open keys are counted under 0.
type owners map[uint16]int32

func ownerHash(lease string) uint16 {
	if lease == "" {
		return 0
	}
	h := uint32(2166136261) // FNV-1a, without the allocations of hash/fnv
	for i := range len(lease) {
		h = (h ^ uint32(lease[i])) * 16777619
	}
	return max(1, uint16(h^h>>16)) // folds the hash to 16 bits, and avoids 0, which stands for open keys
}

// replace updates the counts when k replaces the record old. Either may be nil.
func (o owners) replace(old, k *Key) {
	hadValue, hasValue := old != nil && old.Present, k != nil && k.Present
	if hadValue && hasValue && old.Lease == k.Lease {
		return
	}
	if hadValue {
		h := ownerHash(old.Lease)
		o[h]--
		if o[h] == 0 {
			delete(o, h)
		}
	}
	if hasValue {
		o[ownerHash(k.Lease)]++
	}
}

// MayDeleteValues reports whether there is any value that a holder of the lease could delete: one that the lease owns,
// or an open one. Hashes can collide, so it may return true although there is no such value, but never the reverse.
func (s *State) MayDeleteValues(lease string) bool {
	return s.owners[ownerHash(lease)] > 0 || s.owners[0] > 0
}

// LongestQueue returns the lease with the most waiters, and their number.
func (s *State) LongestQueue() (lease string, waiters int) {
	s.queues.Scan(func(name string, q queue) bool {
		if q.length > waiters {
			lease, waiters = name, q.length
		}
		return true
	})
	return lease, waiters
}

// TopPrincipal applies count to each principal's Use, and returns the principal with the highest result, and that
// result. In a tie, it returns the first principal by name.
func (s *State) TopPrincipal(count func(Use) int) (principal string, most int) {
	s.principals.Scan(func(name string, _ struct{}) bool {
		if n := count(s.uses[name]); n > most {
			principal, most = name, n
		}
		return true
	})
	return principal, most
}

// StagedBytes returns the size of the staged keys of an unfinished restore, measured like Counts.DataBytes.
func (s *State) StagedBytes() uint64 {
	if s.staging == nil {
		return 0
	}
	return s.staging.dataBytes
}

// KeyMemoryBytes estimates the memory that a key from ReadBackup takes once it is restored.
//
// The state packs each key into a string, called its row, and stores several rows in one block of a B-tree.
func KeyMemoryBytes(k *fsmpb.KeyRecord) uint64 {
	const (
		rowNumbersBytes    = 32
		tombstoneItemBytes = 112 // in the index of tombstones
		keyStructBytes     = 176
	)
	row := len(k.Key) + len(k.Lease) + len(k.ContentType) + rowNumbersBytes
	outsideRow := 0
	switch {
	case !k.Present:
		outsideRow = len(k.Key) + tombstoneItemBytes
	case len(k.Value) > maxPackedValue:
		// The value is too long for a row, so the key is kept as a Go struct. cap includes the allocator's rounding.
		outsideRow = len(k.Key) + cap(k.Value) + keyStructBytes
	default:
		row += len(k.Value)
	}
	return uint64(row + row/4 + outsideRow) // the blocks that hold the rows, and their tree, add a quarter
}

// PeekBackup reads only the header of a backup. No checksum is verified.
func PeekBackup(r io.Reader) (*fsmpb.BackupHeader, error) {
	b, err := (&frameReader{r: bufio.NewReader(r), sum: sha256.New()}).readBackupHeader()
	if err != nil {
		return nil, err
	}
	return b.Header, nil
}
