package cluster

import (
	"cmp"
	"errors"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/machine"
	"fencepost/fsm"
)

// facts tells what a node can work out from its own Raft, state and data directory: who leads, how far it has caught
// up, and where the other members are. It asks no other node, and reads no part that does. So those parts, such as
// the peer monitor and the leadership rule, can all read it.
type facts struct {
	cfg       *Config
	identity  *lifecycle.Identity
	life      *lifecycle.Phase
	machine   *machine.Machine
	lead      *leadership
	firstJump firstJump
	started   time.Time

	hasCaughtUp atomic.Bool // caughtUp has returned true, which it then always does
}

// status returns the node's Status, but leaves LeaderURL empty on a follower.
func (f *facts) status() Status {
	id := f.identity.Get()
	s := Status{Name: id.Name, ID: id.ID, ClusterID: id.ClusterID, Index: f.machine.Index.Load(), ClockMS: f.machine.Clock.Load(), Watchers: f.machine.Feed.Watchers()}
	mb := f.life.Member()
	s.Removed = f.life.Removed()
	if why, ok := f.life.Replaced().(*replacedError); ok {
		s.ReplacedBy = why.cluster
	}
	if s.Removed || s.ReplacedBy != "" || mb == nil {
		s.LastContact = time.Since(f.started)
		return s
	}
	s.IsLeader = mb.Raft.State() == raft.Leader
	s.Term = mb.Raft.CurrentTerm()
	if s.IsLeader {
		s.LeaderID, s.LeaderURL = s.ID, f.cfg.httpURL()
		return s
	}
	_, leader := mb.Raft.LeaderWithID()
	s.LeaderID = string(leader)
	s.LastContact = time.Since(cmp.Or(mb.Raft.LastContact(), f.started)) // counts from the start if no leader was heard yet
	return s
}

// caughtUp reports whether this node has applied everything that was committed when it first heard from a leader
// after its start. Until then, its state may be older than what it served before the restart.
func (f *facts) caughtUp() bool {
	if f.hasCaughtUp.Load() {
		return true
	}
	mb := f.life.Member()
	if mb == nil {
		return false
	}
	own := mb.Raft.CommitIndex()             // used if no other leader has announced one, because this node leads
	first, _ := mb.Transport.LeaderCommits() // the first commit index that a leader has announced, or 0
	target := cmp.Or(first, own)
	if target == 0 || !f.hasApplied(mb, target) {
		return false
	}
	f.hasCaughtUp.Store(true)
	return true
}

// unknownLag, about 32 years, is the lag that a node reports until it has caught up after its start. Until then,
// its state may be of any age.
const unknownLag = 1e12 * time.Millisecond

// lag returns the time since this node last had everything that the leader had committed.
func (f *facts) lag() time.Duration {
	current := f.currentAt()
	if current.IsZero() {
		return unknownLag
	}
	return time.Since(current)
}

// currentAt returns when this node last had everything that the leader had committed. It returns the zero time if
// that has not been so since the node started.
func (f *facts) currentAt() time.Time {
	mb := f.life.Member()
	if mb == nil {
		return time.Time{}
	}
	// The transport knows when each commit index was current. ready.term is 0 unless this node is a ready leader.
	return mb.Transport.CurrentAt(f.lead.ready.term(), func(index uint64) bool { return f.hasApplied(mb, index) })
}

// hasApplied reports whether the state includes all commands up to a Raft index. Raft's own applied index can't
// tell, because it also counts entries that are only queued for the state machine.
func (f *facts) hasApplied(mb *lifecycle.Member, index uint64) bool {
	if mb.Raft.AppliedIndex() < index {
		return false
	}
	// Raft's own entries, such as changes of members, never reach the state machine. So step back over them to the
	// last command, and check whether the state includes that.
	for ; index > 0; index-- {
		applied := false
		f.machine.View(func(s *fsm.State) { applied = s.PublicIndex(index) <= s.Index() })
		if applied {
			return true
		}
		var entry raft.Log
		// If this entry is a command, the state does not include it yet. If the entry is no longer in the log, a
		// snapshot covers it, so it has been applied.
		if err := mb.Store.GetLog(index, &entry); err != nil || entry.Type == raft.LogCommand {
			return errors.Is(err, raft.ErrLogNotFound) // false for a command, and for any other error
		}
	}
	return true
}

// recordedURL returns the URL of a member's API according to its member record, or "" if it has no record.
func (f *facts) recordedURL(id string) string {
	address := f.machine.Member(id).GetHttpAddr()
	if address == "" {
		return ""
	}
	return f.cfg.url(address)
}
