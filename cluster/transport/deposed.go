package transport

import "github.com/hashicorp/raft"

// maySend returns why this node must send no append or snapshot of a term, or nil.
//
// Raft's replication goroutines send once more after it has stepped down, and after a pause they wake before it
// has checked its lease. Such a message would end the followers' election, and make them wait for a leader that is gone.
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
