package transport

import (
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// maxAnnouncements is how many are kept. Beyond that, a node overstates its lag while it catches up.
const maxAnnouncements = 256

// An announcement says that the leader had committed nothing beyond an index at some time.
type announcement struct {
	index uint64
	at    time.Time
}

// leaderCommits records the commit indexes that leaders announce. Raft caps a follower's commit
// index at the end of its own log, so that does not show how far behind the follower is.
type leaderCommits struct {
	mu            sync.Mutex // guards all
	first, latest uint64
	term          uint64         // of the latest message
	arrived       time.Time      // of the latest message
	termEntry     uint64         // the index of an entry that the leader has made in that term; 0: none is known
	unapplied     []announcement // oldest first
	currentAt     time.Time      // of the latest announcement that was applied
}

func (c *leaderCommits) note(message any, ownTerm uint64) {
	a, ok := message.(*raft.AppendEntriesRequest)
	if !ok || a.LeaderCommitIndex == 0 || a.Term < ownTerm {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.first == 0 {
		c.first = a.LeaderCommitIndex
	}
	if a.Term != c.term || c.termEntry == 0 {
		c.termEntry = firstOfOwnTerm(a)
	}
	sentAfter := c.noteArrivalLocked(a.Term)
	// A retry of entries still has the commit index of its first attempt.
	mayBeOld := len(a.Entries) > 0 && a.LeaderCommitIndex == c.latest
	if mayBeOld || a.LeaderCommitIndex < c.latest {
		return
	}
	c.latest = a.LeaderCommitIndex
	// Until a leader has committed an entry of its own, earlier leaders may have committed more than it knows.
	knowsAll := c.termEntry != 0 && a.LeaderCommitIndex >= c.termEntry
	if sentAfter.IsZero() || !knowsAll {
		return
	}
	if n := len(c.unapplied); n == maxAnnouncements || (n > 0 && c.unapplied[n-1].index == c.latest) {
		c.unapplied = c.unapplied[:n-1]
	}
	c.unapplied = append(c.unapplied, announcement{c.latest, sentAfter})
}

// firstOfOwnTerm returns the lowest index that a message shows to be of its sender's term, or 0.
func firstOfOwnTerm(a *raft.AppendEntriesRequest) uint64 {
	if a.PrevLogTerm == a.Term {
		return a.PrevLogEntry
	}
	for _, entry := range a.Entries {
		if entry.Term == a.Term {
			return entry.Index
		}
	}
	return 0
}

// noteArrivalLocked returns a time after which a message was sent, or zero if none is known. It may have
// waited in the network, or for a paused process. But a leader sends it only after the one before it.
func (c *leaderCommits) noteArrivalLocked(term uint64) (sentAfter time.Time) {
	switch c.term {
	case term:
		sentAfter = c.arrived
	case 0: // the first one since the start
		sentAfter = time.Now()
	}
	c.term = term
	c.arrived = time.Now()
	return sentAfter
}

// latestApplied returns the time of the latest new announcement that is applied, or zero.
func (c *leaderCommits) latestApplied(applied func(index uint64) bool) time.Time {
	c.mu.Lock()
	list := slices.Clone(c.unapplied)
	c.mu.Unlock()
	count := sort.Search(len(list), func(i int) bool { return !applied(list[i].index) })
	if count == 0 {
		return time.Time{}
	}
	return list[count-1].at
}

// advance notes that this node was current at some time, and returns the latest such time.
func (c *leaderCommits) advance(at time.Time) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	if at.After(c.currentAt) {
		c.currentAt = at
	}
	c.unapplied = slices.DeleteFunc(c.unapplied, func(a announcement) bool { return !a.at.After(c.currentAt) })
	return c.currentAt
}

// LeaderCommits returns the first and the highest commit index that a leader has announced since
// this node started, or zeros.
func (t *Transport) LeaderCommits() (first, latest uint64) {
	t.receiver.commits.mu.Lock()
	defer t.receiver.commits.mu.Unlock()
	return t.receiver.commits.first, t.receiver.commits.latest
}

// CurrentAt returns the latest time up to which this node is known to have applied all that was
// acknowledged, or zero.
//
// ledTerm is the term in which this node leads and has caught up, or 0. applied reports whether
// the state has the log up to an index.
func (t *Transport) CurrentAt(ledTerm uint64, applied func(index uint64) bool) time.Time {
	if ledTerm != 0 {
		return t.receiver.commits.advance(t.router.quorum.confirmed(ledTerm).at)
	}
	return t.receiver.commits.advance(t.receiver.commits.latestApplied(applied))
}
