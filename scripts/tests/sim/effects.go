package sim

import (
	"maps"
	"sync"
)

// These effects come of several faults together. A long run must have seen each.
const (
	readerOutlastsTerm     = "a reader of the log stalls until a later leader has written to it"
	snapshotMeetsDivergent = "a snapshot meets a divergent log"
	appendOvertaken        = "an overlapping append overtakes another"
)

// effects counts what faults have led to.
type effects struct {
	mu     sync.Mutex // guards counts
	counts map[string]int
}

func (e *effects) count(name string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.counts == nil {
		e.counts = map[string]int{}
	}
	e.counts[name]++
}

func (e *effects) all() map[string]int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return maps.Clone(e.counts)
}
