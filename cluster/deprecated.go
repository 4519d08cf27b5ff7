package cluster

import (
	"io"
	"time"

	"fencepost/cluster/backup"
	"fencepost/cluster/feed"
	"fencepost/cluster/recovery"
	"fencepost/cluster/storage"
	"fencepost/fsm"
)

// This file has the former names of what was renamed, or moved to another package, before 0.1.0.

// Deprecated: Use [backup.Backup].
type Backup = backup.Backup

// Deprecated: Use [backup.TooLargeError].
type BackupTooLargeError = backup.TooLargeError

// Deprecated: Use [backup.Spool].
type Spool = backup.Spool

// Deprecated: Use [feed.CompactedError].
type CompactedError = feed.CompactedError

// Deprecated: Use [feed.Entry].
type Entry = feed.Entry

// Deprecated: Use [feed.Feed].
type Feed = feed.Feed

// Deprecated: Use [feed.Watcher].
type Watcher = feed.Watcher

// Deprecated: Use [storage.Entry].
type LogEntry = storage.Entry

// Deprecated: Use [storage.Info].
type LogInfo = storage.Info

// Deprecated: Use [storage.Position].
type LogPosition = storage.Position

// Deprecated: Use [storage.Server].
type LogServer = storage.Server

// Deprecated: Use [storage.StoredLog].
type StoredLog = storage.StoredLog

// Deprecated: Use [recovery.Recovery].
type Recovery = recovery.Recovery

// Deprecated: Use [recovery.Report].
type RecoveryReport = recovery.Report

// Deprecated: Use [PeerStatus].
type Formation = PeerStatus

// Deprecated: Use [PeerStatusPath].
const FormationPath = PeerStatusPath

// Deprecated: Use [backup.ErrDiskFull].
var ErrDiskFull = backup.ErrDiskFull

// Deprecated: Use [recovery.ErrRemoved].
var ErrRemovedNode = recovery.ErrRemoved

// Deprecated: Use [feed.ErrTooManyWatchers].
var ErrTooManyWatchers = feed.ErrTooManyWatchers

// Deprecated: Use [Node.PeerStatus].
func (n *Node) Formation() PeerStatus { return n.report.PeerStatus() }

// Deprecated: Use [backup.New].
func NewBackup(s *fsm.Snapshot, clusterID string, taken time.Time, release func()) *backup.Backup {
	return backup.New(s, clusterID, taken, release)
}

// Deprecated: Use [backup.NewSpool].
func NewSpool(dir string, limit int64, upload io.Reader) (*backup.Spool, error) {
	return backup.NewSpool(dir, limit, upload, nil)
}

// Deprecated: Use [feed.New].
func NewFeed(events, watchers int) *feed.Feed { return feed.New(events, watchers) }

// Deprecated: Use [storage.OpenLog].
func OpenLog(dir string) (*storage.StoredLog, error) { return storage.OpenLog(dir) }

// Deprecated: Use [storage.ReadLog].
func ReadLog(dir string, see func(storage.Entry) error) (storage.Info, error) {
	return storage.ReadLog(dir, see)
}

// Deprecated: Use [recovery.Open].
func OpenRecovery(path string, above uint64, removed bool) (*recovery.Recovery, error) {
	return recovery.Open(path, recovery.Options{Above: above, Removed: removed})
}
