// Package logcheck checks that a node's stored term, snapshot and entries fit together. Real and
// simulated nodes run it before they start Raft. Package storage checks the files themselves.
package logcheck

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// Log is what a node has stored. All indexes are Raft's.
type Log struct {
	Term, VotedInTerm           uint64
	SnapshotIndex, SnapshotTerm uint64 // of the newest; 0: there is none
	First, Last                 uint64 // entries, both included; 0: there are none
	Entry                       func(index uint64) (*raft.Log, error)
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

// laterTermError refuses data of a term that the node has not entered. Raising the node's term would be
// unsafe for either cause. A lost term may be above all in the log, so the node could vote twice in it.
// And a deposed leader may have joined its old log to its successor's. Raft compares only the end of
// a log, so no leader would replace the uncommitted entries before the joint.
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

// CheckStores is Check for the log in Raft's stores.
func CheckStores(logs raft.LogStore, stable raft.StableStore, snapshots raft.SnapshotStore) error {
	term, termErr := readTerm(stable, "CurrentTerm")
	votedIn, voteErr := readTerm(stable, "LastVoteTerm")
	first, firstErr := logs.FirstIndex()
	last, lastErr := logs.LastIndex()
	list, listErr := snapshots.List()
	if err := errors.Join(termErr, voteErr, firstErr, lastErr, listErr); err != nil {
		return err
	}
	l := Log{Term: term, VotedInTerm: votedIn, First: first, Last: last}
	if len(list) > 0 {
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

// readTerm returns 0 for a missing key. Stores share no sentinel for that, so Raft, too, compares the text.
func readTerm(stable raft.StableStore, key string) (uint64, error) {
	term, err := stable.GetUint64([]byte(key))
	if err != nil && err.Error() == "not found" {
		return 0, nil
	}
	return term, err
}
