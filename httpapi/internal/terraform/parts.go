package terraform

import (
	"cmp"
	"slices"
	"strconv"

	"fencepost/fsm"
)

// A state is in one of the keys tf/NAME/0 to tf/NAME/10. What doesn't fit is in more keys, such as
// tf/NAME/0.1, and the last part is shorter than the others, or empty. The first part is written
// last. So there is a whole state, or none.
func partKey(first string, part int) string {
	if part == 0 {
		return first
	}
	return first + "." + strconv.Itoa(part)
}

// stored is a part of a state. A key that belongs to another lease is none, whatever its name.
func stored(s *fsm.State, name, key string) (part *fsm.Key, ok bool) {
	k, ok := s.Key(key)
	return k, ok && k.Present && k.Lease == name
}

// firstParts lists the first parts of all states of that name, the newest first.
func firstParts(s *fsm.State, name string) (first []*fsm.Key) {
	for i := range StateRuns + 1 {
		if k, ok := stored(s, name, name+"/"+strconv.Itoa(i)); ok {
			first = append(first, k)
		}
	}
	slices.SortFunc(first, func(a, b *fsm.Key) int { return cmp.Compare(b.Version, a.Version) })
	return first
}

// partsOf are all parts of a state. It is not whole if somebody has deleted one by hand.
func partsOf(s *fsm.State, name string, first *fsm.Key) (parts []*fsm.Key, whole bool) {
	parts = []*fsm.Key{first}
	for len(parts[len(parts)-1].Value) == PartBytes {
		k, ok := stored(s, name, partKey(first.Key, len(parts)))
		if !ok {
			return parts, false
		}
		parts = append(parts, k)
	}
	return parts, true
}

func sameRun(a, b *fsm.Key) bool { return a.Token == b.Token }

// placeForState is the key for the first part of the next state, and the version that it has now. Long
// runs save their state again and again, and only the last one of each run is worth keeping.
func placeForState(s *fsm.State, name string) (key string, version uint64) {
	var taken string
	for i := range StateRuns + 1 {
		key = name + "/" + strconv.Itoa(i)
		switch k, ok := s.Key(key); {
		case ok && k.Lease != name:
			taken = key
		case !ok || !k.Present:
			return key, 0
		}
	}
	first := firstParts(s, name)
	if len(first) < 2 {
		return taken, 0 // the newest state is not replaced. So this write fails, and says which lease is in the way
	}
	replaced := first[len(first)-1]
	for i, k := range first[1:] {
		if sameRun(k, first[i]) {
			replaced = k
		}
	}
	return replaced.Key, replaced.Version
}
