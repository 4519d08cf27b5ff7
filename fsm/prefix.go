package fsm

import (
	"cmp"
	"strings"

	"fencepost/fsm/fsmpb"
)

// These bound the work of one DeletePrefix, so that it holds up no renewal. They are part of the log's format.
const (
	MaxDeletionLimit = 1000    // records, those of deleted keys too
	deletionBytes    = 8 << 20 // of values, after which it stops
)

// PlanDeletion returns the keys that the command would delete now, and its outcome. It changes
// nothing. The caller must not change the keys.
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
	seen, last := uint32(0), ""
	s.keys.Ascend(max(c.Prefix, c.After+"\x00"), func(name string, k *Key) bool {
		switch {
		case !strings.HasPrefix(name, c.Prefix):
			return false
		case seen == c.Limit || d.Bytes >= deletionBytes:
			d.Next = strings.Clone(last)
			return false
		case k.Version > d.AsOf:
			d.Kept++
		case k.Present:
			keys = append(keys, k)
			d.Keys++
			d.Bytes += uint64(len(k.Value))
		}
		seen, last = seen+1, name
		return true
	})
	return keys, &fsmpb.Outcome{Deletion: d}
}

// deletePrefix deletes values without a token. Each key keeps its watermark (P5) and its owner
// (P16), so the same tokens can write it as before.
func (s *State) deletePrefix(c *fsmpb.DeletePrefix) *fsmpb.Outcome {
	// checkRetry returns nil for a new request. Otherwise it returns the remembered outcome, or a refusal.
	if o, _ := s.checkRetry(c.Principal, c.Request); o != nil {
		return o
	}
	keys, o := s.PlanDeletion(c)
	for _, k := range keys {
		// The names are parts of the packed row, and would keep its value in memory.
		name, lease := strings.Clone(k.Key), strings.Clone(k.Lease)
		deleted := &Key{Key: name, Lease: lease, Watermark: k.Watermark}
		s.keepOwner(deleted)
		s.replaceKey(name, k, deleted)
		s.emit(Event{Kind: EventDeleted, Name: name, Principal: c.Principal, PreviousToken: k.Token, Watermark: k.Watermark, Lease: lease})
	}
	s.remember(c.Principal, c.Request, o, false)
	return o
}
