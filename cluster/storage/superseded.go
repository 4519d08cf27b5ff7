package storage

import (
	"fmt"
	"io"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// This file works around two problems that the Raft library has when a follower installs a snapshot from its
// leader: it keeps log entries that the snapshot contradicts (see Store.StoreLogs), and it can mistake an older
// local snapshot for the newest one (see orderedSink).
//
// A snapshot contradicts, or supersedes, a log if the log's entry at the snapshot's index has a different term. The
// log's entries may then never have been committed.

// StoreLogs appends entries. If they directly follow a snapshot that contradicts the existing log, it first drops
// that whole log. Raft would keep the log (hashicorp/raft#697). If this node later became the leader, it would send
// the uncommitted entries from that log to other nodes, as if they were committed.
func (s Store) StoreLogs(logs []*raft.Log) error {
	if snapshot := s.newest.opened.Load(); snapshot != nil && len(logs) > 0 && logs[0].Index == snapshot.Index+1 {
		if err := s.dropIfSuperseded(snapshot); err != nil {
			return fmt.Errorf("drop the log that snapshot %d supersedes: %w", snapshot.Index, err)
		}
	}
	return s.AsyncLog.StoreLogs(logs)
}

// dropIfSuperseded deletes the log if its entry at the snapshot's index has a different term than the snapshot.
func (s *Store) dropIfSuperseded(snapshot *raft.SnapshotMeta) error {
	var entry raft.Log
	// Do nothing if the log has no entry at that index, or agrees with the snapshot. A log that ends before the
	// snapshot needs no help: the journal empties it when the next append would leave a gap.
	if s.GetLog(snapshot.Index, &entry) != nil || entry.Term == snapshot.Term {
		return nil
	}
	first, err := s.FirstIndex()
	if err != nil {
		return err
	}
	return s.DeleteRange(first, snapshot.Index) // Raft has already deleted the entries after the snapshot
}

// newestSnapshot wraps a snapshot store, and tracks which snapshot is the newest.
type newestSnapshot struct {
	raft.SnapshotStore
	// opened is the newest snapshot that Raft has opened, or nil. Raft opens the newest snapshot at startup, and
	// each one that it has received from a leader.
	opened atomic.Pointer[raft.SnapshotMeta]

	// stored is like opened, but also counts the snapshots that this node has written itself. Only its ID, Index and
	// Term are always set. Store.Missing uses it to notice when the newest snapshot has been deleted.
	stored atomic.Pointer[raft.SnapshotMeta]
}

// noteStored sets n.stored to meta, unless it already holds a snapshot with a higher index.
func (n *newestSnapshot) noteStored(meta *raft.SnapshotMeta) {
	for {
		// Stop if a newer snapshot is recorded, or the swap succeeds. Retry if another goroutine came in between.
		if old := n.stored.Load(); old != nil && old.Index > meta.Index || n.stored.CompareAndSwap(old, meta) {
			return
		}
	}
}

// Open opens a snapshot, and records it in n.stored and n.opened if it is the newest so far.
func (n *newestSnapshot) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, data, err := n.SnapshotStore.Open(id)
	if err == nil {
		n.noteStored(meta)
	}
	// If the snapshot was opened, set n.opened in the same way, unless it holds one that is at least as new.
	for err == nil {
		if old := n.opened.Load(); old != nil && old.Index >= meta.Index || n.opened.CompareAndSwap(old, meta) {
			break
		}
	}
	return meta, data, err
}

// Create starts a new snapshot, and wraps its sink in an orderedSink.
func (n *newestSnapshot) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	sink, err := n.SnapshotStore.Create(version, index, term, c, cIndex, trans)
	if err != nil {
		return nil, err
	}
	return orderedSink{sink, index, term, n}, nil
}

// orderedSink is a snapshot that is being written. Meanwhile, a newer snapshot may arrive from the leader. Raft
// treats the snapshot that finishes last as the newest, so it would go back to this older one, and forget how far its
// log reaches. To prevent that, Close returns an error in this case.
type orderedSink struct {
	raft.SnapshotSink
	index  uint64 // with term, identifies the last entry that the snapshot covers
	term   uint64
	newest *newestSnapshot
}

func (k orderedSink) Close() error {
	if err := k.SnapshotSink.Close(); err != nil {
		return err
	}
	k.newest.noteStored(&raft.SnapshotMeta{ID: k.ID(), Index: k.index, Term: k.term})
	if newest := k.newest.opened.Load(); newest != nil && newest.Index > k.index {
		return fmt.Errorf("snapshot %d has arrived meanwhile, and replaces it", newest.Index)
	}
	return nil
}
