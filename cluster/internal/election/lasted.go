package election

import (
	"sort"
	"time"

	"github.com/hashicorp/raft"
)

// Lasted reports whether the log ends with entries of the given term, and that term lasted for at least d. A node that
// restarts uses it to tell whether it had led for a good while, or may be in a crash loop and should let others lead.
//
// Lasted compares the wall-clock times of the term's first and last entry, which works because even an idle leader
// appends an entry every ten seconds. A wrong wall clock does no harm: the result only affects which node stands for
// election first.
func Lasted(log raft.LogStore, term uint64, d time.Duration) bool {
	entry := func(index uint64) (e raft.Log) { // returns an empty entry, of term 0, if it can't be read
		if log.GetLog(index, &e) != nil {
			return raft.Log{}
		}
		return e
	}
	first, _ := log.FirstIndex() // 0 if the log is empty or can't be read, which gives the result false
	last, _ := log.LastIndex()
	newest := entry(last)
	if newest.Term != term || first == 0 {
		return false
	}
	// Count the entries of earlier terms, which are at the start of the log.
	earlierEntries := sort.Search(int(last-first), func(i int) bool { return entry(first+uint64(i)).Term == term })
	// If there are none, the start of the term has been dropped from the log after a snapshot. The leader has then
	// written so many entries that its term counts as long.
	if earlierEntries == 0 {
		return true
	}
	oldest := entry(first + uint64(earlierEntries))
	return newest.AppendedAt.Sub(oldest.AppendedAt) >= d
}
