package election

import (
	"sort"
	"time"

	"github.com/hashicorp/raft"
)

// Lasted reports whether the log ends with a term that has lasted for at least d. Even an idle leader
// appends an entry every ten seconds. A wrong wall clock only changes who stands first in an election.
func Lasted(log raft.LogStore, term uint64, d time.Duration) bool {
	entry := func(index uint64) (e raft.Log) {
		if log.GetLog(index, &e) != nil {
			return raft.Log{}
		}
		return e
	}
	first, _ := log.FirstIndex() // after an error, no entry is found
	last, _ := log.LastIndex()
	newest := entry(last)
	if newest.Term != term || first == 0 {
		return false
	}
	earlier := sort.Search(int(last-first), func(i int) bool { return entry(first+uint64(i)).Term == term })
	if earlier == 0 {
		return true // a busy leader has compacted the beginning of its term away
	}
	oldest := entry(first + uint64(earlier))
	return newest.AppendedAt.Sub(oldest.AppendedAt) >= d
}
