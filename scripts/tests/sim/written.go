package sim

import (
	"fmt"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

type position struct{ index, term uint64 }

// written has every entry that any disk has ever stored, each with a link to the one before it.
// So the judge gets the committed log, whatever was compacted, overwritten or wiped.
type written struct {
	mu      sync.Mutex // guards all
	entries map[position]linkedEntry
	changes []uint64 // the indexes at which any disk has had a change of the members, in order
}

type linkedEntry struct {
	raft.Log
	termBefore uint64
}

func (w *written) add(termBefore uint64, logs []*raft.Log) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.entries == nil {
		w.entries = make(map[position]linkedEntry)
	}
	for _, l := range logs {
		if at := (position{l.Index, l.Term}); w.entries[at].termBefore == 0 {
			w.entries[at] = linkedEntry{*l, termBefore}
		}
		termBefore = l.Term
		if i, known := slices.BinarySearch(w.changes, l.Index); !known && l.Type == raft.LogConfiguration {
			w.changes = slices.Insert(slices.Clip(w.changes), i, l.Index)
		}
	}
}

// termBefore returns the term of the entry before one, or 0 if no disk has had both.
func (w *written) termBefore(at position) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.entries[at].termBefore
}

func (w *written) memberChanges() []uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.changes
}

// continues reports whether the log that ends with an entry has an earlier one.
func (w *written) continues(at, earlier position) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for at.index > earlier.index {
		at = position{at.index - 1, w.entries[at].termBefore}
	}
	return at == earlier
}

// upTo is the log that ends with an entry.
func (w *written) upTo(at position) ([]raft.Log, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	log := make([]raft.Log, at.index)
	for at.index > 0 {
		e, ok := w.entries[at]
		if !ok {
			return nil, fmt.Errorf("no disk has had entry %d of term %d", at.index, at.term)
		}
		log[at.index-1], at = e.Log, position{at.index - 1, e.termBefore}
	}
	return log, nil
}
