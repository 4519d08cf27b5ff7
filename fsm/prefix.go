package fsm

import (
	"cmp"
	"strings"

	"fencepost/fsm/fsmpb"
)

// This file applies DeletePrefix, by which an admin deletes all keys with a prefix, whoever owns them. One command
// handles a limited number of keys, and its outcome says where the next command continues.

// These limit the work of one DeletePrefix, so that it delays no renewal. All replicas must stop at the same key, so
// changing these limits would change the log format.
const (
	MaxDeletionLimit = 1000    // the most records that a command may examine, including tombstones
	deletionBytes    = 8 << 20 // a command stops once it has deleted this many bytes of values
)

// PlanDeletion returns the keys that the command would delete now, and its outcome, without changing the state. The
// caller must not change the keys.
//
// The command examines up to c.Limit records whose names have c.Prefix and sort after c.After. It keeps the values that
// were written after the index c.AsOf. If c.AsOf is 0, the current index is used.
func (s *State) PlanDeletion(c *fsmpb.DeletePrefix) (keys []*Key, o *fsmpb.Outcome) {
	switch {
	case c.Prefix == "":
		return nil, invalid("prefix")
	case c.Limit == 0 || c.Limit > MaxDeletionLimit:
		return nil, invalid("limit")
	// AsOf must be neither in the future, nor from before the last jump (restoreFloor is the index to which that led).
	// A restore brings back keys with their old versions, so they would not count as written after such an AsOf.
	case c.AsOf > s.index, c.AsOf != 0 && c.AsOf < s.restoreFloor:
		return nil, invalid("as_of")
	}
	d := &fsmpb.Deletion{AsOf: cmp.Or(c.AsOf, s.index)}
	examined, lastName := uint32(0), ""
	// Start at the prefix, or at the first possible name after c.After, whichever sorts later.
	s.keys.Ascend(max(c.Prefix, c.After+"\x00"), func(name string, k *Key) bool {
		switch {
		case !strings.HasPrefix(name, c.Prefix):
			return false
		case examined == c.Limit || d.Bytes >= deletionBytes:
			d.Next = strings.Clone(lastName) // the next command passes this as its After
			return false
		case k.Version > d.AsOf: // a version is the index at which the value was written
			d.Kept++
		case k.Present:
			keys = append(keys, k)
			d.Keys++
			d.Bytes += uint64(len(k.Value))
		}
		examined++
		lastName = name
		return true
	})
	return keys, &fsmpb.Outcome{Deletion: d}
}

// deletePrefix deletes values without a token. Each key keeps its watermark (P5) and its owner (P16), so the same
// tokens can write it as before.
func (s *State) deletePrefix(c *fsmpb.DeletePrefix) *fsmpb.Outcome {
	if o, _ := s.checkRetry(c.Principal, c.Request); o != nil {
		return o
	}
	keys, o := s.PlanDeletion(c)
	for _, k := range keys {
		// A key is stored with its value in one packed string, of which k.Key and k.Lease may be substrings. Without a
		// copy, the tombstone would keep the deleted value in memory.
		name, lease := strings.Clone(k.Key), strings.Clone(k.Lease)
		tombstone := &Key{Key: name, Lease: lease, Watermark: k.Watermark}
		s.keepTombstoneOwner(tombstone)
		s.replaceKey(name, k, tombstone)
		s.emit(Event{
			Kind: EventDeleted, Name: name, Principal: c.Principal, PreviousToken: k.Token, Watermark: k.Watermark, Lease: lease,
			Growth: k.Size().negated(),
		})
	}
	s.remember(c.Principal, c.Request, o, keepUsualTime)
	return o
}
