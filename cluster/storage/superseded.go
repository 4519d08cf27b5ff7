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
}

func (n *newestSnapshot) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, data, err := n.SnapshotStore.Open(id)
	for err == nil {
		if old := n.meta.Load(); old != nil && old.Index >= meta.Index || n.meta.CompareAndSwap(old, meta) {
			break
		}
	}
	return meta, data, err
}
