package cluster

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// lifecycle holds the phase that a node is in. A node starts without a cluster, becomes a member, and is finally
// closed. A member may also stop serving while its process still runs: because it was removed, or because a recovery
// has made a new cluster that replaces its own.
type lifecycle struct {
	Closed  context.Context // cancelled by Close
	Serving context.Context // cancelled when the node is closed, or its cluster was replaced

	close, stopServing context.CancelFunc // cancel Closed and Serving

	member   atomic.Pointer[member]
	replaced atomic.Pointer[error]
	removed  atomic.Bool
	closing  atomic.Bool
}

// newLifecycle returns the phase of a node that has just started.
func newLifecycle() *lifecycle {
	l := new(lifecycle)
	l.Closed, l.close = context.WithCancel(context.Background())
	l.Serving, l.stopServing = context.WithCancel(l.Closed)
	return l
}

// Member returns the node's running Raft. It returns nil until the node belongs to a cluster.
func (l *lifecycle) Member() *member { return l.member.Load() }

// SetMember is called once, when the node has started Raft.
func (l *lifecycle) SetMember(mb *member) { l.member.Store(mb) }

// Removed reports whether the node was removed from its cluster, which is final.
func (l *lifecycle) Removed() bool { return l.removed.Load() }

// MarkRemoved makes Removed return true.
func (l *lifecycle) MarkRemoved() { l.removed.Store(true) }

// Replaced returns nil, unless a recovery has replaced the node's cluster. It then returns the error that says so.
func (l *lifecycle) Replaced() error {
	if why := l.replaced.Load(); why != nil {
		return *why
	}
	return nil
}

// MarkReplaced cancels Serving. The first call also sets the result of Replaced.
func (l *lifecycle) MarkReplaced(why error) {
	l.replaced.CompareAndSwap(nil, &why)
	l.stopServing()
}

// Closing reports whether the node has begun to close, so that new requests are refused.
func (l *lifecycle) Closing() bool { return l.closing.Load() }

// MarkClosing makes Closing return true. A leader hands over after this, and before Close.
func (l *lifecycle) MarkClosing() { l.closing.Store(true) }

// Close cancels Closed and Serving.
func (l *lifecycle) Close() { l.close() }

// stopped reports whether the node no longer takes part in its cluster, although its process still runs.
func (l *lifecycle) stopped() bool { return l.whyStopped() != nil }

// whyStopped returns the error with which a stopped node answers requests, or nil if it has not stopped.
func (l *lifecycle) whyStopped() error {
	if why := l.Replaced(); why != nil {
		return why
	}
	if l.removed.Load() {
		return errRemovedSelf
	}
	return nil
}

// leadsNode reports whether this node leads in term, and other is a member of its cluster.
func (l *lifecycle) leadsNode(term uint64, other raft.ServerID) bool {
	mb := l.member.Load()
	if mb == nil || mb.raft.State() != raft.Leader || mb.raft.CurrentTerm() != term {
		return false
	}
	_, ok := mb.server(string(other))
	return ok
}

func (l *lifecycle) knowsLeader() bool {
	mb := l.member.Load()
	if mb == nil || l.stopped() {
		return false
	}
	_, id := mb.raft.LeaderWithID()
	return id != ""
}

// wasMember reports whether this node is or has ever been a member. That is so if its log has entries, since only
// members receive any. Raft's configuration can't tell, because the last one that a removed node receives does
// not list it.
func (l *lifecycle) wasMember() bool {
	mb := l.member.Load()
	return mb != nil && mb.raft.LastIndex() > 0
}

// errRemovedSelf is how a removed node answers requests. It wraps ErrNoLeader, because other nodes can still
// serve them.
var errRemovedSelf = fmt.Errorf("%w: this node was removed from its cluster: wipe its data directory, and it joins again as a new member", errNoLeader)
