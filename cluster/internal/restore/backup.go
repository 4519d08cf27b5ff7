package restore

import (
	"errors"

	"fencepost/cluster/backup"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/fsm"
)

// backupsAtOnce limits how many backups a node writes at a time, because each keeps in memory the keys that were
// overwritten or deleted since it began.
const backupsAtOnce = 2

// ErrTooManyBackups means that this node is already writing as many backups as it may. Another node may be able
// to write one.
var ErrTooManyBackups = errors.New("too many backups are being written by this node")

// Backup takes a backup of the state that this node has applied. That takes constant time, and entries continue
// to be applied while the backup is written. The caller must Close it.
//
// Any node can take a backup, and cluster.Node.Ready tells whether this one is close to the leader's state. The error is
// ErrTooManyBackups, ErrShuttingDown or ErrNoLeader. The last means that the node has no cluster yet, or that a
// recovery has replaced its cluster.
func (rs *Restorer) Backup() (*backup.Backup, error) {
	if rs.life.Closing() {
		return nil, lifecycle.ErrShuttingDown
	}
	// A node of a replaced cluster refuses: if it was restarted, its state may be only that of an old snapshot.
	if why := rs.life.Replaced(); why != nil {
		return nil, why
	}
	id := rs.identity.Get().ClusterID
	if id == "" {
		return nil, lifecycle.ErrNoLeader // the node has no cluster yet
	}
	select {
	case rs.backups <- struct{}{}:
	default:
		return nil, ErrTooManyBackups
	}
	var snapshot *fsm.Snapshot
	rs.machine.ViewExclusive(func(s *fsm.State) { snapshot = s.Snapshot() })
	return backup.New(snapshot, id, rs.cfg.WallClock(), func() { <-rs.backups }), nil
}
