package terraform

import (
	"cmp"
	"slices"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// stored is a key of a state; nil if there is none. A key of another lease is none, whatever its name.
func stored(s *fsm.State, name, key string) *fsm.Key {
	if k, ok := s.Key(key); ok && k.Present && k.Lease == name {
		return k
	}
	return nil
}

// versionOf is what a write expects of a key that may be missing.
func versionOf(k *fsm.Key) *uint64 {
	if k == nil {
		return new(uint64)
	}
	return new(k.Version)
}

// runsOf lists the head of the last state of each run, the newest first.
func runsOf(s *fsm.State, name string) (heads []*fsm.Key) {
	for i := range slots {
		if k := stored(s, name, headKey(name, i)); k != nil {
			heads = append(heads, k)
		}
	}
	slices.SortFunc(heads, func(a, b *fsm.Key) int { return cmp.Compare(b.Version, a.Version) })
	return slices.CompactFunc(heads, func(a, b *fsm.Key) bool { return a.Token == b.Token })
}

// An inventory is all keys of a name at one moment.
type inventory struct {
	name       string
	slots      [slots]slot
	runs       []*slot // those of runsOf
	last, next *fsm.Key
}

type slot struct {
	key     string
	head    *fsm.Key   // nil: it has no state
	parts   []*fsm.Key // beside the head
	bytes   int
	foreign string // a key in it that belongs to another lease
}

func takeInventory(s *fsm.State, name string) *inventory {
	v := &inventory{name: name, last: stored(s, name, name+lastKey), next: stored(s, name, name+nextKey)}
	for i := range v.slots {
		v.slots[i] = readSlot(s, name, headKey(name, i))
	}
	for _, head := range runsOf(s, name) {
		v.runs = append(v.runs, &v.slots[slices.IndexFunc(v.slots[:], func(t slot) bool { return t.key == head.Key })])
	}
	return v
}

func readSlot(s *fsm.State, name, key string) slot {
	t := slot{key: key}
	for part := range maxParts {
		switch k, ok := s.Key(partKey(key, part)); {
		case !ok:
		case k.Lease != name:
			t.foreign = k.Key
		case !k.Present:
		case part == 0:
			t.head, t.bytes = k, len(k.Value)
		default:
			t.parts, t.bytes = append(t.parts, k), t.bytes+len(k.Value)
		}
	}
	return t
}

// target is the slot for the next state: a free one, or else the one that is least worth keeping. It
// is never that of the newest state. Nil: keys of other leases are in all others.
func (v *inventory) target() (best *slot) {
	worth := func(t *slot) uint64 {
		switch {
		case t.head == nil:
			return 0
		case !slices.Contains(v.runs, t):
			return 1
		}
		return t.head.Version
	}
	for i := range v.slots {
		if t := &v.slots[i]; t.foreign == "" && slices.Index(v.runs, t) != 0 && (best == nil || worth(t) < worth(best)) {
			best = t
		}
	}
	return best
}

// earlier lists the states that stay beside a new one with this token. Long runs save their state
// again and again, and only the last one is worth keeping.
func (v *inventory) earlier(token uint64) (kept []*slot) {
	bytes := 0
	for _, t := range v.runs {
		if t.head.Token == token {
			continue
		}
		if bytes += t.bytes; bytes > EarlierBytes || len(kept) == StateRuns-1 {
			break
		}
		kept = append(kept, t)
	}
	return kept
}

// clear deletes the slots that are chosen. It fails if one of their states has changed.
func (v *inventory) clear(chosen func(*slot) bool) (ops []*fsmpb.WriteOp) {
	for i := range v.slots {
		t := &v.slots[i]
		if !chosen(t) {
			continue
		}
		if t.head != nil {
			ops = append(ops, remove(t.key, versionOf(t.head)))
		}
		for _, k := range t.parts {
			ops = append(ops, remove(k.Key, nil))
		}
	}
	return ops
}

func remove(key string, ifVersion *uint64) *fsmpb.WriteOp {
	return &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_DELETE, Key: key, IfVersion: ifVersion}
}

func put(key string, value []byte, ifVersion *uint64) *fsmpb.WriteOp {
	return &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: key, Value: value, IfVersion: ifVersion}
}

// expect makes a write fail unless a key has this version. A check would need permission to read.
func expect(key string, version *uint64) *fsmpb.WriteOp {
	return &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_FENCE, Key: key, IfVersion: version}
}
