// Package backup handles the backups of a cluster's keys on one node. A Backup is a backup that the node is about
// to write out. A Spool is an uploaded backup that waits in a temporary file to be restored. The file format is
// defined in package fsm.
package backup

import (
	"io"
	"time"

	"fencepost/fsm"
)

// Backup is a consistent view of the cluster's keys at one index, ready to be written out.
type Backup struct {
	snapshot  *fsm.Snapshot // a copy-on-write view of the state, which later entries do not change
	clusterID string
	taken     time.Time
	release   func()
}

// New returns a backup of the state in s, which was captured at the time taken. release is called when the backup is
// closed. The node uses it to limit how many backups are open at a time.
func New(s *fsm.Snapshot, clusterID string, taken time.Time, release func()) *Backup {
	return &Backup{s, clusterID, taken, release}
}

// Index returns the index, as clients see it, of the last entry that the backup includes.
func (b *Backup) Index() uint64 { return b.snapshot.Index() }

// WriteTo writes the backup, which ends with a checksum, to w. Call it only once. fsm.ReadBackup reads the result.
func (b *Backup) WriteTo(w io.Writer) (int64, error) {
	return b.snapshot.WriteBackup(w, b.clusterID, b.taken.UnixMilli())
}

// Close drops the view of the state, so that its memory can be freed, and calls release. Call it exactly once.
func (b *Backup) Close() {
	b.snapshot = nil
	b.release()
}
