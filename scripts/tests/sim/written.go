package sim

import (
	"fmt"
	"sync"

	"github.com/hashicorp/raft"
)

type position struct{ index, term uint64 }

// written has every entry that any disk has ever stored, each with a link to the one before it.
// So the judge gets the committed log, whatever was compacted, overwritten or wiped.
type written struct {
	mu      sync.Mutex // guards entries
	entries map[position]linkedEntry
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
	}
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
