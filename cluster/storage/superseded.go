package storage

import (
	"fmt"
	"io"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// StoreLogs appends entries. If they continue a snapshot that contradicts the log, it first drops
// the whole log. Raft keeps such a log (hashicorp/raft#697). As a leader, it would later send the
// divergent entries before the snapshot to others, as if they were committed.
func (s Store) StoreLogs(logs []*raft.Log) error {
	if snapshot := s.newest.meta.Load(); snapshot != nil && len(logs) > 0 && logs[0].Index == snapshot.Index+1 {
		if err := s.dropIfSuperseded(snapshot); err != nil {
			return fmt.Errorf("drop the log that snapshot %d supersedes: %w", snapshot.Index, err)
		}
	}
	return s.AsyncLog.StoreLogs(logs)
}

func (s *Store) dropIfSuperseded(snapshot *raft.SnapshotMeta) error {
	var entry raft.Log
	if s.GetLog(snapshot.Index, &entry) != nil || entry.Term == snapshot.Term {
		return nil // the journal itself drops a log that ends before the snapshot
	}
	first, err := s.FirstIndex()
	if err != nil {
		return err
	}
	return s.DeleteRange(first, snapshot.Index) // Raft has deleted the rest
}

// newestSnapshot notes the newest snapshot that was opened. Raft opens the newest one when it starts,
// and each one that it has received.
type newestSnapshot struct {
	raft.SnapshotStore
	meta atomic.Pointer[raft.SnapshotMeta]

	stored atomic.Pointer[raft.SnapshotMeta] // the newest that was opened or written; only ID, Index and Term are set for sure
}

func (n *newestSnapshot) noteStored(meta *raft.SnapshotMeta) {
	for {
		if old := n.stored.Load(); old != nil && old.Index > meta.Index || n.stored.CompareAndSwap(old, meta) {
			return
		}
	}
}

func (n *newestSnapshot) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, data, err := n.SnapshotStore.Open(id)
	if err == nil {
		n.noteStored(meta)
	}
	for err == nil {
		if old := n.meta.Load(); old != nil && old.Index >= meta.Index || n.meta.CompareAndSwap(old, meta) {
			break
		}
	}
	return meta, data, err
}

func (n *newestSnapshot) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, cIndex uint64, trans raft.Transport) (raft.SnapshotSink, error) {
	sink, err := n.SnapshotStore.Create(version, index, term, c, cIndex, trans)
	if err != nil {
		return nil, err
	}
	return orderedSink{sink, index, term, n}, nil
}

// orderedSink fails a node's own snapshot if a newer one from the leader has overtaken it. Raft takes
// the one that ends last for the newest, and would forget how far its log reaches.
type orderedSink struct {
	raft.SnapshotSink
	index  uint64
	term   uint64
	newest *newestSnapshot
}

func (k orderedSink) Close() error {
	if err := k.SnapshotSink.Close(); err != nil {
		return err
	}
	k.newest.noteStored(&raft.SnapshotMeta{ID: k.ID(), Index: k.index, Term: k.term})
	if newest := k.newest.meta.Load(); newest != nil && newest.Index > k.index {
		return fmt.Errorf("snapshot %d has arrived meanwhile, and replaces it", newest.Index)
	}
	return nil
}
