package transport

import (
	"errors"

	"github.com/hashicorp/raft"
)

// Raft's replication goroutines may build one more message after it has stepped down. That message has the old
// term, but is read from a log that the next leader has continued or overwritten, perhaps between two reads.
// A follower would store entries beyond its own term, or take an uncommitted entry for the next leader's (P9).

var errForeignEntries = errors.New("refused a message that is not from its term's log: its sender no longer leads")

// maySend returns why this node must send no append or snapshot of a term, or nil.
//
// One check is enough, when Raft hands the message over. By then Raft has read all entries, or opened the snapshot,
// which never changes. Raft raises its term before it takes anything from another leader, and terms never fall.
// So if the term still holds, all was read from this term's log. A retry is then only a late message.
//
// After a pause, the goroutines also wake before Raft has checked its lease. Their messages would end the
// followers' election, and make them wait for a leader that is gone.
func (t *Transport) maySend(term uint64) error {
	if t.hasResigned(term) {
		return ErrResigned
	}
	r := t.node.runningRaft()
	if r == nil {
		return nil
	}
	if r.State() != raft.Leader || r.CurrentTerm() != term {
		return raft.ErrLeadershipLost
	}
	// After a shorter silence, a heartbeat may still save the leadership.
	timedOut := t.router.quorum.silentFor(term) > 2*r.ReloadableConfig().HeartbeatTimeout
	if timedOut && len(t.node.voters(term)) != 1 {
		return raft.ErrLeadershipLost
	}
	return nil
}

// checkLogTerms refuses entries or a snapshot that no leader of the message's term can have had. In its log,
// terms never fall, and never exceed its own. Nodes up to 0.5.0 lack maySend, and send such messages.
func checkLogTerms(message any) error {
	switch q := message.(type) {
	case *raft.AppendEntriesRequest:
		last := q.PrevLogTerm
		for _, entry := range q.Entries {
			if entry.Term < last {
				return errForeignEntries
			}
			last = entry.Term
		}
		if last > q.Term {
			return errForeignEntries
		}
	case *raft.InstallSnapshotRequest:
		if q.LastLogTerm > q.Term {
			return errForeignEntries
		}
	}
	return nil
}
