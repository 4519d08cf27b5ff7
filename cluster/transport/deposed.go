package transport

import (
	"errors"

	"github.com/hashicorp/raft"
)

// This file guards against the last messages of a deposed leader. Raft's replication goroutines may build one more
// message after their node has stepped down. That message has the old term, but its entries are read from the node's
// log, which the next leader may already have changed, even between two reads. A follower would then store entries of a
// later term than its own, or mistake an uncommitted entry for one of the next leader's (P9). The sender checks with
// checkMaySend, and the receiver with checkLogTerms.

var errForeignEntries = errors.New("refused a message that is not from its term's log: its sender no longer leads")

// checkMaySend returns an error if this node must not send an append or a snapshot of the given term.
//
// One check is enough, at the moment when Raft hands the message to the transport. By then Raft has read all entries,
// or opened the snapshot, which never changes. Raft raises its term before it accepts anything from another leader,
// and terms never fall. So if the node is still in this term, the whole message was read from this term's log, and a
// later retry of it is no worse than a delayed message.
//
// checkMaySend also refuses if no follower has accepted an append for two heartbeat timeouts, unless this node is the
// only voter. After the process was paused, the replication goroutines wake before Raft notices that it has lost
// contact. Their messages would end the followers' election, and make the followers wait for a leader that is about to
// step down.
func (t *Transport) checkMaySend(term uint64) error {
	if t.hasResigned(term) { // this node has stopped its heartbeats on purpose, so that the others elect a leader
		return ErrResigned
	}
	r := t.node.runningRaft()
	if r == nil { // Raft is still starting
		return nil
	}
	if r.State() != raft.Leader || r.CurrentTerm() != term {
		return raft.ErrLeadershipLost
	}
	// Until the followers have been silent for two heartbeat timeouts, a heartbeat may still save the leadership.
	timedOut := t.router.quorum.silentFor(term) > 2*r.ReloadableConfig().HeartbeatTimeout
	if timedOut && len(t.node.voters(term)) != 1 {
		return raft.ErrLeadershipLost
	}
	return nil
}

// checkLogTerms refuses an append or a snapshot that cannot come from its sender's own log as leader. In that log, the
// entries' terms never fall, and never exceed the message's term. Nodes up to version 0.5.0 lack checkMaySend, and do
// send such messages.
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
