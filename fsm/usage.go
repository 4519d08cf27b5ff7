package fsm

import (
	"bufio"
	"crypto/sha256"
	"io"

	"fencepost/fsm/fsmpb"
)

// What this file computes is for admission control and for operators. No entry depends on it.

// owners counts values by a 16-bit hash of their lease's name, which keeps it below 1 MiB however many
// leases there are. Open keys are counted at 0.
type owners map[uint16]int32

func ownerHash(lease string) uint16 {
	if lease == "" {
		return 0
	}
	h := uint32(2166136261) // FNV-1a, without the allocations of hash/fnv
	for i := range len(lease) {
		h = (h ^ uint32(lease[i])) * 16777619
	}
	return max(1, uint16(h^h>>16))
}

// replace counts a key in place of its old record. Either may be nil.
func (o owners) replace(old, k *Key) {
	had, has := old != nil && old.Present, k != nil && k.Present
	if had && has && old.Lease == k.Lease {
		return
	}
	if had {
		h := ownerHash(old.Lease)
		o[h]--
		if o[h] == 0 {
			delete(o, h)
		}
	}
	if has {
		o[ownerHash(k.Lease)]++
	}
}

// MayDeleteValues says whether a holder of the lease could delete any value: one of the lease's, or an
// open one. It can give a false positive, but no false negative.
func (s *State) MayDeleteValues(lease string) bool {
	return s.owners[ownerHash(lease)] > 0 || s.owners[0] > 0
}

// LongestQueue is the lease with the most waiters.
func (s *State) LongestQueue() (lease string, waiters int) {
	s.queues.Scan(func(name string, q queue) bool {
		if q.length > waiters {
			lease, waiters = name, q.length
		}
		return true
	})
	return lease, waiters
}

// TopPrincipal is the principal with the highest count; of several, the first by name.
func (s *State) TopPrincipal(count func(Use) int) (principal string, most int) {
	s.principals.Scan(func(name string, _ struct{}) bool {
		if n := count(s.uses[name]); n > most {
			principal, most = name, n
		}
		return true
	})
	return principal, most
}

// StagedBytes is Counts.DataBytes for the keys of an unfinished restore.
func (s *State) StagedBytes() uint64 {
	if s.staging == nil {
		return 0
	}
	return s.staging.dataBytes
}

// KeyMemoryBytes estimates the memory that a key from ReadBackup takes once it is restored.
func KeyMemoryBytes(k *fsmpb.KeyRecord) uint64 {
	row := len(k.Key) + len(k.Lease) + len(k.ContentType) + 32
	outside := 0 // of the row
	switch {
	case !k.Present:
		outside = len(k.Key) + 112 // its tombstone
	case len(k.Value) > maxPackedValue:
		outside = len(k.Key) + cap(k.Value) + 176 // the capacity includes the allocator's rounding
	default:
		row += len(k.Value)
	}
	return uint64(row + row/4 + outside) // a quarter for the blocks and their tree
}

// PeekBackup reads only the header of a backup. No checksum is verified.
func PeekBackup(r io.Reader) (*fsmpb.BackupHeader, error) {
	b, err := (&frameReader{r: bufio.NewReader(r), sum: sha256.New()}).backupHeader()
	if err != nil {
		return nil, err
	}
	return b.Header, nil
}
