package terraform

import (
	"cmp"
	"slices"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// This file finds out which keys a name has (format.go defines them), chooses the slot for a new state and the earlier
// states to keep, and builds the operations of the writes.
//
// A name has eleven slots (the constant slots). Slot 3 of tf/NAME has its head in the key tf/NAME/3, and its other
// parts in tf/NAME/3.1, tf/NAME/3.2 and so on. There are also two marker keys: lastKey is written with every head, and
// nextKey exists while an upload is unfinished. A key's version is a log index, so a greater version is newer.

// stored returns the record of a key, if the key has a value and its owner is the lease called name. Otherwise it
// returns nil: a key of another lease is never part of a state, whatever it is called.
func stored(s *fsm.State, name, key string) *fsm.Key {
	if k, ok := s.Key(key); ok && k.Present && k.Lease == name {
		return k
	}
	return nil
}

// anyVersion returns the condition of a write that every key meets.
func anyVersion() *uint64 { return nil }

// noValue returns the condition of a write that only a key without a value meets.
func noValue() *uint64 { return new(uint64) }

// versionOf returns k's version, for use as the condition of a write. k may be nil.
func versionOf(k *fsm.Key) *uint64 {
	if k == nil {
		return noValue()
	}
	return new(k.Version)
}

// runsOf returns the head of each run's last state, newest first. Heads written with the same token are from one run.
func runsOf(s *fsm.State, name string) (heads []*fsm.Key) {
	for i := range slots {
		if k := stored(s, name, headKey(name, i)); k != nil {
			heads = append(heads, k)
		}
	}
	slices.SortFunc(heads, func(a, b *fsm.Key) int { return cmp.Compare(b.Version, a.Version) })
	return slices.CompactFunc(heads, func(a, b *fsm.Key) bool { return a.Token == b.Token })
}

// An inventory lists all keys of a name at one moment.
type inventory struct {
	name       string
	slots      [slots]slot
	runs       []*slot  // the slots with the last state of each run, newest first
	last, next *fsm.Key // the marker keys lastKey and nextKey; nil if missing
}

// A slot lists the keys that one slot has at that moment.
type slot struct {
	key     string     // the key of the head, such as tf/NAME/3
	head    *fsm.Key   // nil if the slot holds no complete state
	parts   []*fsm.Key // the parts other than the head
	bytes   int        // the stored size of the head and the other parts
	foreign string     // a key of this slot that another lease owns, which makes the slot unusable; "" if there is none
}

// takeInventory lists the keys that the name has in s.
func takeInventory(s *fsm.State, name string) *inventory {
	inv := &inventory{name: name, last: stored(s, name, name+lastKey), next: stored(s, name, name+nextKey)}
	for i := range inv.slots {
		inv.slots[i] = readSlot(s, name, headKey(name, i))
	}
	// For each run's head, find the slot that holds it.
	for _, head := range runsOf(s, name) {
		inv.runs = append(inv.runs, &inv.slots[slices.IndexFunc(inv.slots[:], func(sl slot) bool { return sl.key == head.Key })])
	}
	return inv
}

// readSlot lists the keys of the slot whose head has the given key.
func readSlot(s *fsm.State, name, key string) slot {
	sl := slot{key: key}
	for part := range maxParts {
		switch k, ok := s.Key(partKey(key, part)); {
		case !ok: // the key does not exist
		case k.Lease != name:
			sl.foreign = k.Key
		case !k.Present: // the key has no value, as after a deletion
		case part == 0:
			sl.head, sl.bytes = k, len(k.Value)
		default:
			sl.parts, sl.bytes = append(sl.parts, k), sl.bytes+len(k.Value)
		}
	}
	return sl
}

// target returns the slot for the next state. It prefers a slot without a state, then one whose state is not the last
// of its run, and then the one with the oldest state. It never returns the slot of the newest state. It returns nil if
// all other slots contain keys of other leases.
func (inv *inventory) target() (best *slot) {
	// worth ranks a slot by what overwriting it would lose. The slot with the lowest worth is chosen.
	worth := func(sl *slot) uint64 {
		switch {
		case sl.head == nil:
			return 0
		case !slices.Contains(inv.runs, sl):
			return 1
		}
		return sl.head.Version
	}
	for i := range inv.slots {
		sl := &inv.slots[i]
		holdsNewest := slices.Index(inv.runs, sl) == 0
		if sl.foreign == "" && !holdsNewest && (best == nil || worth(sl) < worth(best)) {
			best = sl
		}
	}
	return best
}

// earlierToKeep returns the slots whose states are kept when a new state is saved with the given token. It keeps the
// newest ones, up to a total size of EarlierBytes, and up to StateRuns states including the new one. It skips states
// with that same token: a long run saves its state again and again, and only the last one is worth keeping.
func (inv *inventory) earlierToKeep(token uint64) (kept []*slot) {
	bytes := 0
	for _, sl := range inv.runs {
		if sl.head.Token == token {
			continue
		}
		bytes += sl.bytes
		if bytes > EarlierBytes || len(kept) == StateRuns-1 {
			break
		}
		kept = append(kept, sl)
	}
	return kept
}

// deleteOps returns the operations that delete all keys of the chosen slots. Their write fails if one of those slots'
// heads has changed since the inventory was taken.
func (inv *inventory) deleteOps(chosen func(*slot) bool) (ops []*fsmpb.WriteOp) {
	for i := range inv.slots {
		sl := &inv.slots[i]
		if !chosen(sl) {
			continue
		}
		if sl.head != nil {
			ops = append(ops, deleteOp(sl.key, versionOf(sl.head)))
		}
		for _, k := range sl.parts {
			ops = append(ops, deleteOp(k.Key, anyVersion()))
		}
	}
	return ops
}

// deleteOp and putOp return an operation that requires the key to have ifVersion.
func deleteOp(key string, ifVersion *uint64) *fsmpb.WriteOp {
	return &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_DELETE, Key: key, IfVersion: ifVersion}
}

func putOp(key string, value []byte, ifVersion *uint64) *fsmpb.WriteOp {
	return &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: key, Value: value, IfVersion: ifVersion}
}

// expectOp returns an operation that makes its write fail unless the key has the given version. It uses the operation
// "fence", which changes no value, because the operation "check" would need permission to read.
func expectOp(key string, version *uint64) *fsmpb.WriteOp {
	return &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_FENCE, Key: key, IfVersion: version}
}
