package cluster

import (
	"cmp"
	"errors"

	"github.com/hashicorp/raft"

	"fencepost/fsm"
)

// ErrCatchingUp means that this node has not applied all that the cluster has committed.
var ErrCatchingUp = errors.New("this node is still catching up with the log")

// caughtUp reports whether this node has applied what was committed when it first heard from a
// leader after its start. Until then its state may be older than what it has served before.
func (n *self) caughtUp() bool {
	if n.replayed.Load() {
		return true
	}
	mb := n.member.Load()
	if mb == nil {
		return false
	}
	own := mb.raft.CommitIndex() // counts if this node was the first leader that it knew
	first, _ := mb.transport.LeaderCommits()
	target := cmp.Or(first, own)
	if target == 0 || !n.hasApplied(mb, target) {
		return false
	}
	n.replayed.Store(true)
	return true
}

// hasApplied reports whether the state has all commands up to a Raft index. Raft's own applied
// index also counts entries that are only queued for the state machine.
func (n *self) hasApplied(mb *member, index uint64) bool {
	if mb.raft.AppliedIndex() < index {
		return false
	}
	for ; index > 0; index-- { // back to the last command: other entries don't reach the state
		applied := false
		n.machine.View(func(s *fsm.State) { applied = s.PublicIndex(index) <= s.Index() })
		if applied {
			return true
		}
		var entry raft.Log
		if err := mb.store.GetLog(index, &entry); err != nil || entry.Type == raft.LogCommand {
			return errors.Is(err, raft.ErrLogNotFound) // then a snapshot covers it
		}
	}
	return true
}

// entriesBehind is how many committed entries this node has yet to receive or apply.
func (mb *member) entriesBehind() uint64 {
	_, latest := mb.transport.LeaderCommits()
	committed := max(latest, mb.raft.CommitIndex())
	return committed - min(committed, mb.raft.AppliedIndex())
}
