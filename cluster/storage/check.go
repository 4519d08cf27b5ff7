package storage

import (
	"errors"
	"fmt"
	"os"

	"fencepost/cluster/internal/logcheck"
	"fencepost/fsm"
)

// checkStored verifies a node's log, vote and snapshots before Raft reads them. It returns an error if anything is
// damaged or missing, and the node then refuses to start. Raft itself would fall back to an older snapshot if the
// newest is damaged, and panic at an unreadable entry. A node that starts with fewer entries or votes than it had
// could undo what a majority has acknowledged (P9).
//
// checkStored also deletes damaged snapshots that are not needed, so that Raft does not see them.
func checkStored(files *storedFiles) error {
	stored := &StoredLog{files: files}
	// Loading verifies the snapshots, and reads every entry.
	if err := stored.load(); err != nil {
		return adviseWipe(err)
	}
	// Check that no entries are missing between the snapshot and the log, and that the current term is not below that
	// of the vote, the snapshot or any later entry.
	log := logcheck.Log{
		Term: stored.info.CurrentTerm, VotedInTerm: stored.info.VotedInTerm,
		SnapshotIndex: stored.snapshot.Index, SnapshotTerm: stored.snapshot.Term,
		First: stored.first, Last: stored.last, Entry: stored.readEntry,
	}
	if err := log.Check(); err != nil {
		return adviseWipe(fmt.Errorf("the log in %s is damaged: %w", files.dir, err))
	}
	// None of the damaged snapshots is needed, or stored.load would have failed.
	for _, damaged := range stored.snapshot.damaged {
		if err := os.RemoveAll(damaged.path); err != nil {
			return fmt.Errorf("delete a damaged snapshot: %w", err)
		}
	}
	return nil
}

// adviseWipe takes an error about damaged files, and adds the advice to wipe the data directory. It returns two kinds
// of error unchanged, because the files may be intact: an I/O or permission error, and data that a newer
// version wrote (fsm.ErrUnsupported).
func adviseWipe(err error) error {
	if isAccessError(err) || errors.Is(err, fsm.ErrUnsupported) {
		return err
	}
	return fmt.Errorf("%w: wipe the data directory, and the node joins again as a new member", err)
}
