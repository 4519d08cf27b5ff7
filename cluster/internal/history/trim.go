package history

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

const (
	// A lease keeps up to MostKept tenures, and as many refusals. Its last LeastKept stay for a Week,
	// unless its file is still too large after all other leases have been cut to that many.
	MostKept  = 1000
	LeastKept = 20
	Week      = 7 * 24 * time.Hour
)

// merge joins grants with their ends, drops what a replay of the log has recorded again, and sorts by position.
func merge(records []Record) []Record {
	type identity struct {
		number uint64
		key    string // an entry writes a key once
	}
	seen := make(map[identity]int, len(records)/2)
	merged := records[:0]
	for _, r := range records {
		id := identity{r.Token, ""}
		if r.kind == kindRefusal {
			id = identity{r.Index, r.Key}
		}
		at, ok := seen[id]
		switch {
		case r.isMarker():
			merged = append(merged, r)
		case !ok:
			seen[id] = len(merged)
			merged = append(merged, r)
		case r.isOpen(): // a grant whose tenure is already in merged
			merged[at].GrantedMS = r.GrantedMS
		case r.kind == kindTenure:
			r.GrantedMS = cmp.Or(r.GrantedMS, merged[at].GrantedMS)
			merged[at] = r
		}
	}
	slices.SortFunc(merged, func(a, b Record) int {
		if order := cmp.Compare(a.position(), b.position()); order != 0 {
			return order
		}
		return cmp.Or(cmp.Compare(b.kind, a.kind), cmp.Compare(a.Token, b.Token), cmp.Compare(a.Key, b.Key))
	})
	return merged
}

// trim makes the records of a file fit into so many bytes. Busy leases and old records give way first.
func trim(records []Record, bytes int, now time.Time) []Record {
	weekAgo := now.Add(-Week).UnixMilli()
	records = keepLast(merge(records), MostKept)
	// Step 1: drop all but open tenures, and stop at the first record of the last week.
	records = evict(records, bytes, func(r *Record) (drop, stop bool) { return !r.isOpen(), r.AtMS >= weekAgo })
	for _, n := range []int{MostKept / 10, LeastKept} {
		if sizeOf(records) > bytes {
			records = keepLast(records, n)
		}
	}
	records = evict(records, bytes, ofBusyWriters(records))
	return evict(records, bytes, func(*Record) (drop, stop bool) { return true, false })
}

// ofBusyWriters tells evict to drop all but the newest refusals of each writing lease. The limit for a group is
// not enough: a lease that writes to the keys of many others has a group for each, as do tokens of no known lease.
func ofBusyWriters(records []Record) func(*Record) (drop, stop bool) {
	counted := func(r *Record) bool { return r.kind == kindRefusal || r.kind == kindTrimmed }
	left := map[string]int{}
	for i := range records {
		if counted(&records[i]) {
			left[records[i].Lease]++
		}
	}
	return func(r *Record) (drop, stop bool) {
		if !counted(r) {
			return r.kind == kindEvicted, false // the new marker stands for it
		}
		left[r.Lease]--
		return left[r.Lease] >= MostKept/10, false
	}
}

func sizeOf(records []Record) (bytes int) {
	var scratch []byte
	for i := range records {
		scratch = records[i].append(scratch[:0])
		bytes += len(scratch)
	}
	return bytes
}

// keepLast keeps n records of each group, and tenures that go on. The newest one that it drops becomes the marker.
func keepLast(records []Record, n int) []Record {
	type count struct {
		kept   int
		marker *Record
	}
	counts := map[group]count{}
	first := len(records)
	for _, r := range slices.Backward(records) {
		// Only ended tenures, refusals and kindTrimmed markers belong to a group. All other records are kept.
		if !r.isOpen() && r.kind <= kindTrimmed {
			c := counts[r.group()]
			switch {
			case r.kind != kindTrimmed && c.kept < n:
				c.kept++
			case c.marker != nil:
				for !strings.HasPrefix(r.Key, c.marker.Key) {
					c.marker.Key = c.marker.Key[:len(c.marker.Key)-1]
				}
				continue
			default:
				c.marker = &records[first-1]
				r = Record{kind: kindTrimmed, Reason: r.Reason, Token: r.Token, Index: r.Index, AtMS: r.AtMS, Lease: r.Lease, Key: r.Key, KeyLease: r.KeyLease}
			}
			counts[r.group()] = c
		}
		first--
		records[first] = r
	}
	return records[first:]
}

// markerBytes is the most that a marker for a whole file takes.
const markerBytes = 32

// evict drops the oldest records that judge lets it, until the others fit.
func evict(records []Record, bytes int, judge func(*Record) (drop, stop bool)) []Record {
	excess := sizeOf(records) - bytes
	kept, marker, next := records[:0], Record{kind: kindEvicted}, 0
	for ; excess > 0 && next < len(records); next++ {
		r := &records[next]
		drop, stop := judge(r)
		if stop {
			break
		}
		if !drop {
			kept = append(kept, *r)
			continue
		}
		if marker.Index == 0 {
			excess += markerBytes
		}
		excess -= sizeOf(records[next : next+1])
		marker.Index, marker.AtMS = r.position(), cmp.Or(r.AtMS, r.GrantedMS)
	}
	if marker.Index != 0 {
		kept = append(kept, marker)
	}
	return append(kept, records[next:]...)
}
