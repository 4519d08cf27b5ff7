package leasetime

import "sort"

const (
	// precision limits the error of a measured duration to 1/precision, which is 2%.
	precision = 50
	// maxMarks is the length at which thin drops marks from a timeline. The number of marks that are left grows only
	// with the logarithm of the timeline's age: about 2*precision*ln(age in ms / precision). That is fewer than
	// maxMarks for any value of the cluster clock.
	maxMarks = 4096
)

// A mark gives the cluster clock for the entries from its index up to, but not including, the next mark's index.
type mark struct{ index, clockMS uint64 }

// A timeline maps the indexes of past entries to the cluster clock at which they were applied. To bound its memory, it
// keeps fewer marks of older times, so its results are approximate.
type timeline []mark

// add records an entry. Neither the index nor the clock may decrease from one call to the next.
func (t *timeline) add(index, clockMS uint64) {
	if n := len(*t); n > 0 && (*t)[n-1].clockMS == clockMS {
		return
	}
	*t = append(*t, mark{index, clockMS})
	if len(*t) >= maxMarks {
		t.thin()
	}
}

// thin drops the marks that are not needed for the precision. The entries of a dropped mark get the time of the mark
// before it. For example, marks that are 50 seconds old may be one second apart.
func (t *timeline) thin() {
	all := *t
	newest := all[len(all)-1]
	kept := all[:1]
	for i := 1; i < len(all)-1; i++ {
		previous, next := kept[len(kept)-1], all[i+1]
		// Keep mark i if the distance between its neighbours is more than 1/precision of the newer neighbour's age.
		if next.clockMS-previous.clockMS > (newest.clockMS-next.clockMS)/precision {
			kept = append(kept, all[i])
		}
	}
	*t = append(kept, newest)
}

// at returns the cluster clock of an entry that was added, or a slightly earlier time after thinning. known is false for
// an entry before the first mark.
func (t timeline) at(index uint64) (clockMS uint64, known bool) {
	after := sort.Search(len(t), func(i int) bool { return t[i].index > index }) // the first mark beyond index
	if after == 0 {
		return 0, false
	}
	return t[after-1].clockMS, true
}
