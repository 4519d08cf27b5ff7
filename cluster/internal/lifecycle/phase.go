// Package lifecycle holds what all parts of a node know about the node itself: its identity, the phase that it is in, and
// its running Raft.
package lifecycle

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// A Phase tracks how far a node has got. A node starts without a cluster, becomes a member, and is finally
// closed. A member may also stop serving while its process still runs: because it was removed, or because a recovery
// has made a new cluster that replaces its own.
type Phase struct {
	Closed  context.Context // cancelled by Close
	Serving context.Context // cancelled when the node is closed, or its cluster was replaced

	close, stopServing context.CancelFunc // cancel Closed and Serving

	member   atomic.Pointer[Member]
	replaced atomic.Pointer[error]
	removed  atomic.Bool
	closing  atomic.Bool
}

// NewPhase returns the phase of a node that has just started.
func NewPhase() *Phase {
	l := new(Phase)
	l.Closed, l.close = context.WithCancel(context.Background())
	l.Serving, l.stopServing = context.WithCancel(l.Closed)
	return l
}

// Member returns the node's running Raft. It returns nil until the node belongs to a cluster.
func (l *Phase) Member() *Member { return l.member.Load() }

// SetMember is called once, when the node has started Raft.
func (l *Phase) SetMember(mb *Member) { l.member.Store(mb) }

// Removed reports whether the node was removed from its cluster, which is final.
func (l *Phase) Removed() bool { return l.removed.Load() }

// MarkRemoved makes Removed return true.
func (l *Phase) MarkRemoved() { l.removed.Store(true) }

// Replaced returns nil, unless a recovery has replaced the node's cluster. It then returns the error that says so.
func (l *Phase) Replaced() error {
	if why := l.replaced.Load(); why != nil {
		return *why
	}
	return nil
}

// MarkReplaced cancels Serving. The first call also sets the result of Replaced.
func (l *Phase) MarkReplaced(why error) {
	l.replaced.CompareAndSwap(nil, &why)
	l.stopServing()
}

// Closing reports whether the node has begun to close, so that new requests are refused.
func (l *Phase) Closing() bool { return l.closing.Load() }

// MarkClosing makes Closing return true. A leader hands over after this, and before Close.
func (l *Phase) MarkClosing() { l.closing.Store(true) }

// Close cancels Closed and Serving.
func (l *Phase) Close() { l.close() }

// Stopped reports whether the node no longer takes part in its cluster, although its process still runs.
func (l *Phase) Stopped() bool { return l.WhyStopped() != nil }

// WhyStopped returns the error with which a stopped node answers requests, or nil if it has not stopped.
func (l *Phase) WhyStopped() error {
	if why := l.Replaced(); why != nil {
		return why
	}
	if l.removed.Load() {
		return errRemovedSelf
	}
	return nil
}

// LeadsNode reports whether this node leads in term, and other is a member of its cluster.
func (l *Phase) LeadsNode(term uint64, other raft.ServerID) bool {
	mb := l.member.Load()
	if mb == nil || mb.Raft.State() != raft.Leader || mb.Raft.CurrentTerm() != term {
		return false
	}
	_, ok := mb.Server(string(other))
	return ok
}

func (l *Phase) KnowsLeader() bool {
	mb := l.member.Load()
	if mb == nil || l.Stopped() {
		return false
	}
	_, id := mb.Raft.LeaderWithID()
	return id != ""
}

// WasMember reports whether this node is or has ever been a member. That is so if its log has entries, since only
// members receive any. Raft's configuration can't tell, because the last one that a removed node receives does
// not list it.
func (l *Phase) WasMember() bool {
	mb := l.member.Load()
	return mb != nil && mb.Raft.LastIndex() > 0
}

// errRemovedSelf is how a removed node answers requests. It wraps ErrNoLeader, because other nodes can still
// serve them.
var errRemovedSelf = fmt.Errorf("%w: this node was removed from its cluster: wipe its data directory, and it joins again as a new member", ErrNoLeader)
