package leasetime

import "sort"

const (
	// precision is the inverse of the greatest error of an age: 2%.
	precision = 50
	// maxMarks bounds a timeline. Thinning leaves about 2*precision*ln(age in ms / precision) marks,
	// which is fewer for any reading of the cluster clock.
	maxMarks = 4096
)

// A mark stands for the entries from its index up to that of the next mark.
type mark struct{ index, clockMS uint64 }

// A timeline tells when past entries were applied. It keeps fewer marks of older times.
type timeline []mark

// add notes an entry. Neither the index nor the clock may go back.
func (t *timeline) add(index, clockMS uint64) {
	if n := len(*t); n > 0 && (*t)[n-1].clockMS == clockMS {
		return
	}
	*t = append(*t, mark{index, clockMS})
	if len(*t) >= maxMarks {
		t.thin()
	}
}

// thin drops each mark whose neighbours are close to each other, compared with their age.
func (t *timeline) thin() {
	all := *t
	newest := all[len(all)-1]
	kept := all[:1]
	for i := 1; i < len(all)-1; i++ {
		previous, next := kept[len(kept)-1], all[i+1]
		if next.clockMS-previous.clockMS > (newest.clockMS-next.clockMS)/precision {
			kept = append(kept, all[i])
		}
	}
	*t = append(kept, newest)
}

// at returns the clock of an entry that was added. It is unknown for one before the first.
func (t timeline) at(index uint64) (clockMS uint64, known bool) {
	after := sort.Search(len(t), func(i int) bool { return t[i].index > index })
	if after == 0 {
		return 0, false
	}
	return t[after-1].clockMS, true
}
