// Package logcheck checks that a node's stored term, snapshot and entries fit together. Real and
// simulated nodes run it before they start Raft. Package storage checks the files themselves.
package logcheck

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// Log describes what a node has stored. All indexes are Raft's own, without the offset that a restore or recovery adds
// to the indexes that clients see.
type Log struct {
	Term, VotedInTerm           uint64 // the current term, and the term of the last vote
	SnapshotIndex, SnapshotTerm uint64 // where the newest snapshot ends; 0 if there is none
	First, Last                 uint64 // the indexes of the first and last entry; 0 if there are none
	// Entry reads the entry at an index.
	Entry func(index uint64) (*raft.Log, error)
}

// Check returns an error if a node must not start with this log.
func (l Log) Check() error {
	if err := NoGap(l.SnapshotIndex, l.First); err != nil {
		return err
	}
	if l.Term < l.VotedInTerm {
		return fmt.Errorf("it is in term %d, but has voted in term %d", l.Term, l.VotedInTerm)
	}
	if l.Term < l.SnapshotTerm {
		return l.laterTermError("a snapshot", l.SnapshotTerm)
	}
	for index := l.SnapshotIndex + 1; index <= l.Last; index++ {
		entry, err := l.Entry(index)
		if err != nil {
			return err
		}
		if l.Term < entry.Term {
			return l.laterTermError("entries", entry.Term)
		}
	}
	return nil
}

// laterTermError returns the error for a snapshot or entries of a later term than the node's own. That has two possible
// causes, and simply raising the node's term would be unsafe for both:
//
//   - The stored term was lost. The node may already have voted in a term above all those in its log, and could vote
//     in that term a second time.
//   - A deposed leader sent a mixture: uncommitted entries of its own, followed by entries of its successor's. Raft
//     compares only the end of a log, which looks right, so no leader would ever replace the wrong entries before it.
func (l Log) laterTermError(what string, term uint64) error {
	return fmt.Errorf("it is in term %d, but has %s of term %d. Either its term and vote were lost, "+
		"or a former leader of version 0.5.0 or older sent it data that may be wrong", l.Term, what, term)
}

// NoGap returns an error if entries are missing between the snapshot and the first entry of the log.
func NoGap(snapshotIndex, first uint64) error {
	if snapshotIndex+1 < first {
		return fmt.Errorf("the log begins at entry %d, and no snapshot reaches so far", first)
	}
	return nil
}

// CheckStores runs Log.Check on the contents of Raft's stores.
func CheckStores(logs raft.LogStore, stable raft.StableStore, snapshots raft.SnapshotStore) error {
	// The two names are those under which the Raft library stores these terms.
	term, termErr := readTerm(stable, "CurrentTerm")
	votedIn, voteErr := readTerm(stable, "LastVoteTerm")
	first, firstErr := logs.FirstIndex()
	last, lastErr := logs.LastIndex()
	list, listErr := snapshots.List()
	if err := errors.Join(termErr, voteErr, firstErr, lastErr, listErr); err != nil {
		return err
	}
	l := Log{Term: term, VotedInTerm: votedIn, First: first, Last: last}
	if len(list) > 0 { // the newest snapshot comes first
		l.SnapshotIndex, l.SnapshotTerm = list[0].Index, list[0].Term
	}
	l.Entry = func(index uint64) (*raft.Log, error) {
		entry := new(raft.Log)
		if err := logs.GetLog(index, entry); err != nil {
			return nil, fmt.Errorf("read entry %d: %w", index, err)
		}
		return entry, nil
	}
	return l.Check()
}

// readTerm returns the term stored under key, or 0 if the key is missing. Stores share no sentinel error for a missing
// key, so it compares the error's text, as Raft does.
func readTerm(stable raft.StableStore, key string) (uint64, error) {
	term, err := stable.GetUint64([]byte(key))
	if err != nil && err.Error() == "not found" {
		return 0, nil
	}
	return term, err
}
