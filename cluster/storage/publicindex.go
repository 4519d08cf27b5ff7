package storage

import (
	"errors"
	"slices"
	"sort"

	"github.com/hashicorp/raft"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// This file works out the public index of each entry in a stopped node's log. The public index, which clients see,
// is Raft's index plus an offset called the base. Restoring a backup raises the base, so that no token is issued
// twice. That is called a jump (see fsm/jump.go). One log can therefore contain entries with different bases.

// jumps lists the bases of a log, in ascending order of index. The first item starts at index 0.
type jumps []jump

// jump says that base applies to the entries from Raft index from, inclusive, until the next jump.
type jump struct{ from, base uint64 }

// publicIndex converts a Raft index to a public index.
func (j jumps) publicIndex(index uint64) uint64 {
	// Find the first jump after index. The one before it applies.
	i := sort.Search(len(j), func(i int) bool { return j[i].from > index })
	return j[i-1].base + index
}

// restoreEntry is a log entry with a RestoreCommit command, which is the last step of restoring a backup. The
// command may have been refused, and then caused no jump.
type restoreEntry struct {
	index  uint64               // the Raft index
	commit *fsmpb.RestoreCommit // the command; its field Base is the base before the jump
}

// findJumps sets s.jumps. restores are the log's RestoreCommit entries, last is the log's last Raft index, and
// snapshot is the newest Raft snapshot.
//
// An entry does not record whether its restore succeeded. For the entries that the newest snapshot covers,
// jumpsUpTo deduces that from the snapshot. For later ones, findJumps applies the log to the snapshot's state, and
// watches the base.
func (s *StoredLog) findJumps(restores []restoreEntry, last uint64, snapshot StoredSnapshot) error {
	inSnapshot := len(restores) // how many of the restores the snapshot covers
	for inSnapshot > 0 && restores[inSnapshot-1].index > snapshot.Index {
		inSnapshot--
	}
	s.jumps = jumpsUpTo(restores[:inSnapshot], snapshot)
	if inSnapshot == len(restores) {
		return nil
	}
	state, err := snapshot.Read()
	if err != nil {
		return err
	}
	for i := snapshot.Index + 1; i <= last; i++ {
		l, err := s.readEntry(i)
		if errors.Is(err, raft.ErrLogNotFound) {
			continue
		} else if err != nil {
			return err
		}
		if l.Type != raft.LogCommand {
			continue
		}
		c, err := fsm.Decode(l.Data)
		if err != nil {
			return nil // no node can apply the log beyond this entry, so no later jump happens
		}
		base := state.Base()
		if _, _, err := state.Apply(state.PublicIndex(i), l.Term, c); err != nil {
			return nil // likewise
		}
		if state.Base() != base {
			s.jumps = append(s.jumps, jump{i, state.Base()})
		}
	}
	return nil
}

// jumpsUpTo returns the jumps up to a snapshot, given the RestoreCommit entries that the snapshot covers.
//
// It goes through the entries backwards, starting with the snapshot's base. An entry whose jump leads to that base
// was a successful restore. That entry also records the base before its jump, with which the search continues.
func jumpsUpTo(restores []restoreEntry, snapshot StoredSnapshot) jumps {
	base, found := snapshot.base, jumps{}
	// restoreFloor is the public index of the newest jump, or 0 if there was none. Subtracting the base gives that
	// jump's Raft index. min prevents an underflow.
	lastJumpIndex := snapshot.restoreFloor - min(snapshot.base, snapshot.restoreFloor)
	for i := len(restores) - 1; i >= 0; i-- {
		r := restores[i]
		// Compute the public index to which this entry would have jumped, from its public index before the jump. Skip
		// the entry in three cases:
		//   - The jump would have been refused.
		//   - The jump would have led to another base than the one that we look for.
		//   - We still look for the newest jump, and the entry is not at lastJumpIndex.
		if to, err := fsm.JumpOf(r.commit).To(r.commit.Base + r.index); err != nil || to-r.index != base || len(found) == 0 && r.index != lastJumpIndex {
			continue
		}
		found = append(found, jump{r.index, base})
		base = r.commit.Base
	}
	found = append(found, jump{0, base}) // the base before the oldest jump that was found
	slices.Reverse(found)
	return found
}
