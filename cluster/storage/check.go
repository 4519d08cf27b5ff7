package storage

import (
	"errors"
	"fmt"
	"os"

	"fencepost/cluster/internal/logcheck"
	"fencepost/fsm"
)

// checkStored reads everything that a node has stored before Raft does, and refuses to start if
// something is missing. Raft would take an older snapshot if the newest is damaged, and panic at an
// entry that it cannot read. A node that starts with fewer entries or votes than it had could undo
// what a majority has acknowledged (P9).
//
// Damaged snapshots that nothing depends on are deleted, so that Raft does not see them.
func checkStored(f *storedFiles) error {
	s := &StoredLog{files: f}
	if err := s.read(); err != nil {
		return adviseWipe(err)
	}
	log := logcheck.Log{
		Term: s.info.CurrentTerm, VotedInTerm: s.info.VotedInTerm,
		SnapshotIndex: s.snapshot.Index, SnapshotTerm: s.snapshot.Term,
		First: s.first, Last: s.last, Entry: s.at,
	}
	if err := log.Check(); err != nil {
		return adviseWipe(fmt.Errorf("the log in %s is damaged: %w", f.dir, err))
	}
	for _, d := range s.snapshot.damaged {
		if err := os.RemoveAll(d.path); err != nil {
			return fmt.Errorf("delete a damaged snapshot: %w", err)
		}
	}
	return nil
}

// adviseWipe adds what to do if files are damaged. It does not if only the disk or a permission
// prevents reading them, or if a newer version has written them, since they may be whole.
func adviseWipe(err error) error {
	if unreadable(err) || errors.Is(err, fsm.ErrUnknown) {
		return err
	}
	return fmt.Errorf("%w: wipe the data directory, and the node joins again as a new member", err)
}
