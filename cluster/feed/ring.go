package feed

import (
	"cmp"
	"slices"
	"time"

	"fencepost/fsm"
)

// bytesPerEvent is the average size of an event's strings (names, holders and metadata) that a ring allows. A ring
// for n events holds at most n*bytesPerEvent bytes of them.
const bytesPerEvent = 1 << 10

// An Entry holds the events that one log entry caused. All watchers share it, so it must not be modified.
type Entry struct {
	Index  uint64      // the public index of the log entry
	Time   time.Time   // the leader's wall clock when it appended the entry; informational, and zero if unknown
	Events []fsm.Event // at least one
}

// ring is a queue of the newest entries, limited by a number of events and a number of bytes. It drops only whole
// entries, oldest first. It always keeps the newest entry, even if that alone exceeds the limits. That is safe
// because log entries have a size limit of their own. The caller is responsible for locking.
type ring struct {
	maxEvents, maxBytes int

	entries      []Entry // entries[head:] are the kept entries, in index order
	head         int     // how many items at the start of entries have been dropped
	events       int     // the number of kept events
	bytes        int     // the total length of those events' strings
	completeFrom uint64  // the ring has all entries from this index on; 1 if none is missing
	// missingUntil is a time such that all missing entries are from then or earlier. Normally, it is the latest time
	// of a dropped entry. After clear, it is unknown, until Feed.Append sets it to the time of the next entry. It is
	// zero if no entry is missing, or the time is unknown.
	missingUntil time.Time
}

func newRing(maxEvents int) ring {
	return ring{maxEvents: maxEvents, maxBytes: maxEvents * bytesPerEvent, completeFrom: 1}
}

// push adds an entry, and drops the oldest entries until the ring is within its limits.
func (r *ring) push(e Entry) {
	r.entries = append(r.entries, e)
	r.events += len(e.Events)
	r.bytes += stringBytes(e.Events)
	for len(r.entries)-r.head > 1 && (r.events > r.maxEvents || r.bytes > r.maxBytes) {
		r.drop()
	}
}

// drop removes the oldest entry.
func (r *ring) drop() {
	e := &r.entries[r.head]
	r.events -= len(e.Events)
	r.bytes -= stringBytes(e.Events)
	r.completeFrom = e.Index + 1
	if e.Time.IsZero() || e.Time.After(r.missingUntil) { // a new leader's wall clock may be behind the former one's
		r.missingUntil = e.Time
	}
	*e = Entry{} // for the garbage collector
	r.head++
	if kept := len(r.entries) - r.head; r.head > kept {
		// Move the kept entries to the front. Doing so only when most of the slice is unused costs amortized O(1).
		copy(r.entries, r.entries[r.head:])
		clear(r.entries[kept:])
		r.entries, r.head = r.entries[:kept], 0
	}
}

// clear drops all entries. completeFrom is the lowest index that a later entry can have.
func (r *ring) clear(completeFrom uint64) {
	*r = newRing(r.maxEvents)
	r.completeFrom = completeFrom
}

// entriesFrom returns the kept entries whose indexes are at least index.
func (r *ring) entriesFrom(index uint64) []Entry {
	kept := r.entries[r.head:]
	at, _ := slices.BinarySearchFunc(kept, index, func(e Entry, index uint64) int { return cmp.Compare(e.Index, index) })
	return kept[at:]
}

// entriesBetween returns the kept entries whose indexes are from first to last.
func (r *ring) entriesBetween(first, last uint64) []Entry {
	entries := r.entriesFrom(first)
	beyond := len(r.entriesFrom(max(first, last+1)))
	return entries[:len(entries)-beyond]
}

// firstIndexSince returns the index of the first kept entry whose time is t or later, or fallback if there is none.
func (r *ring) firstIndexSince(t time.Time, fallback uint64) uint64 {
	for _, e := range r.entries[r.head:] { // no binary search: leaders' clocks differ, so the times are not sorted
		if !e.Time.Before(t) {
			return e.Index
		}
	}
	return fallback
}

// stringBytes returns the total length of the events' strings, in bytes.
func stringBytes(events []fsm.Event) (bytes int) {
	for i := range events {
		e := &events[i]
		bytes += len(e.Name) + len(e.Holder) + len(e.Principal) + len(e.PreviousHolder) + len(e.Lease)
		for _, p := range e.Metadata {
			bytes += len(p.Key) + len(p.Value)
		}
	}
	return bytes
}

// merge merges a and b, which are sorted by index, and appends the result to the slice into. It stops when that
// slice's capacity is reached. Two entries with the same index are combined into one.
func merge(into, a, b []Entry) []Entry {
	for len(into) < cap(into) && (len(a) > 0 || len(b) > 0) {
		switch {
		case len(b) == 0 || len(a) > 0 && a[0].Index < b[0].Index:
			into, a = append(into, a[0]), a[1:]
		case len(a) == 0 || b[0].Index < a[0].Index:
			into, b = append(into, b[0]), b[1:]
		default:
			both := Entry{a[0].Index, a[0].Time, slices.Concat(a[0].Events, b[0].Events)}
			into, a, b = append(into, both), a[1:], b[1:]
		}
	}
	return into
}
