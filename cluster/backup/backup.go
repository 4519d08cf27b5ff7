// Package backup has the backups of a cluster's guarded keys: those that a node writes out, and
// those that were uploaded and wait on its disk to be restored.
package backup

import (
	"io"
	"time"

	"fencepost/fsm"
)

// Backup is the guarded keys at one index, to be written out.
type Backup struct {
	snapshot  *fsm.Snapshot
	clusterID string
	taken     time.Time
	release   func()
}

// New makes a backup of a cluster's snapshot; Close calls release.
func New(s *fsm.Snapshot, clusterID string, taken time.Time, release func()) *Backup {
	return &Backup{s, clusterID, taken, release}
}

// Index is the public index that the backup is at.
func (b *Backup) Index() uint64 { return b.snapshot.Index() }

// WriteTo writes it once: a stream that ends with a checksum (see fsm.ReadBackup).
func (b *Backup) WriteTo(w io.Writer) (int64, error) {
	return b.snapshot.WriteBackup(w, b.clusterID, b.taken.UnixMilli())
}

// Close lets go of what it keeps alive. It is called once.
func (b *Backup) Close() {
	b.snapshot = nil
	b.release()
}
