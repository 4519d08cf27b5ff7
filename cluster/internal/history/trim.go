package history

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// This file decides which records are dropped when a history file outgrows its share of the disk budget. Dropped
// records leave a marker, so that queries can report the gap.
//
// Limits apply to "groups" of records. A group is the tenures of one lease, or the refusals of one writing lease at the
// keys of one owning lease. There are two markers for dropped records:
//
//   - kindTrimmed stands for the oldest records of one group. Its Key is the common prefix of their keys.
//   - kindEvicted stands for records of any group in the file.

const (
	// MostKept is the most records that a group keeps when its file is trimmed. LeastKept is the number to which groups
	// are cut if space is short. A group's last LeastKept records stay for a Week, unless the file is still too large
	// after all its groups have been cut to that number.
	MostKept  = 1000
	LeastKept = 20
	Week      = 7 * 24 * time.Hour
)

// merge combines each grant with the end of its tenure, and drops the duplicates that a replay of the log has recorded.
// It sorts the records by position, which is the index of the last entry that a record describes. It reuses the memory
// of records.
func merge(records []Record) []Record {
	type identity struct {
		number uint64 // a tenure's token, or a refusal's index
		key    string // a refusal's key; an entry writes each key at most once
	}
	seen := make(map[identity]int, len(records)/2) // where each tenure or refusal is in merged
	merged := records[:0]
	for _, r := range records {
		id := identity{r.Token, ""} // a tenure has no key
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
		case r.kind == kindTenure: // the end of a tenure that is already in merged
			r.GrantedMS = cmp.Or(r.GrantedMS, merged[at].GrantedMS)
			merged[at] = r
		}
	}
	slices.SortFunc(merged, func(a, b Record) int {
		if order := cmp.Compare(a.position(), b.position()); order != 0 {
			return order
		}
		// Within one entry, markers come first, then refusals, then tenures.
		return cmp.Or(cmp.Compare(b.kind, a.kind), cmp.Compare(a.Token, b.Token), cmp.Compare(a.Key, b.Key))
	})
	return merged
}

// trim drops records until the rest fit into the given number of bytes. It always cuts each group to MostKept records,
// and then takes these steps for as long as the records don't fit:
//
//  1. Drop records that are older than a week, except open tenures.
//  2. Cut each group to a tenth of MostKept, and then to LeastKept.
//  3. Drop the older refusals of leases that have many.
//  4. Drop the oldest records of any kind.
func trim(records []Record, bytes int, now time.Time) []Record {
	weekAgo := now.Add(-Week).UnixMilli()
	records = keepLast(merge(records), MostKept)
	olderThanWeek := func(r *Record) (drop, stop bool) { return !r.isOpen(), r.AtMS >= weekAgo }
	records = evict(records, bytes, olderThanWeek)
	for _, n := range []int{MostKept / 10, LeastKept} {
		if sizeOf(records) > bytes {
			records = keepLast(records, n)
		}
	}
	records = evict(records, bytes, ofBusyWriters(records))
	anyRecord := func(*Record) (drop, stop bool) { return true, false }
	return evict(records, bytes, anyRecord)
}

// ofBusyWriters returns a function for evict's parameter judge, which drops all but the newest MostKept/10 refusals of
// each writing lease. The limit per group is not enough: a lease that writes to the keys of many other leases has a
// group for each of them, and each token of an unknown lease can have a group of its own.
func ofBusyWriters(records []Record) func(*Record) (drop, stop bool) {
	counted := func(r *Record) bool { return r.kind == kindRefusal || r.kind == kindTrimmed }
	left := map[string]int{} // for each writing lease, how many counted records evict has yet to ask about
	for i := range records {
		if counted(&records[i]) {
			left[records[i].Lease]++
		}
	}
	return func(r *Record) (drop, stop bool) {
		if !counted(r) {
			// Keep other records, but drop an old kindEvicted marker, because evict's new marker covers it.
			return r.kind == kindEvicted, false
		}
		left[r.Lease]--
		return left[r.Lease] >= MostKept/10, false // drop r if the lease has enough newer ones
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

// keepLast keeps the newest n records of each group, and all open tenures. The newest record that it drops from a group
// is turned into the group's kindTrimmed marker. It works in place, from the end of records.
func keepLast(records []Record, n int) []Record {
	type count struct {
		kept   int     // how many of the group's records are kept so far
		marker *Record // the group's marker in the result; nil until a record is dropped
	}
	counts := map[group]count{}
	first := len(records) // records[first:] is the result so far
	for _, r := range slices.Backward(records) {
		if belongsToGroup := !r.isOpen() && r.kind <= kindTrimmed; belongsToGroup {
			c := counts[r.group()]
			switch {
			case r.kind != kindTrimmed && c.kept < n: // keep r
				c.kept++
			case c.marker != nil: // drop r, and shorten the marker's Key to a prefix that covers r's key too
				for !strings.HasPrefix(r.Key, c.marker.Key) {
					c.marker.Key = c.marker.Key[:len(c.marker.Key)-1]
				}
				continue
			default: // r is the first to be dropped, and becomes the marker
				c.marker = &records[first-1] // where r is stored below
				r = Record{kind: kindTrimmed, Reason: r.Reason, Token: r.Token, Index: r.Index, AtMS: r.AtMS, Lease: r.Lease, Key: r.Key, KeyLease: r.KeyLease}
			}
			counts[r.group()] = c
		}
		first--
		records[first] = r
	}
	return records[first:]
}

// markerBytes is the largest encoded size of a kindEvicted marker.
const markerBytes = 32

// evict drops records, oldest first, until the rest fit into the given number of bytes. For each record, judge decides
// whether to drop it, or to stop and keep it and all newer ones. One kindEvicted marker replaces the dropped records.
func evict(records []Record, bytes int, judge func(*Record) (drop, stop bool)) []Record {
	excess := sizeOf(records) - bytes // how many bytes still have to go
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
		if marker.Index == 0 { // the first record to be dropped: the marker needs room too
			excess += markerBytes
		}
		excess -= sizeOf(records[next : next+1])
		// The marker reaches to this record. An open tenure has no end time, so the time of its grant is used.
		marker.Index, marker.AtMS = r.position(), cmp.Or(r.AtMS, r.GrantedMS)
	}
	if marker.Index != 0 {
		kept = append(kept, marker)
	}
	return append(kept, records[next:]...)
}
