package transport

import (
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// This file works out how far a node lags behind the leader, which stale reads report. A node is "current at" a time
// if it has applied everything that was committed by then. A follower learns such times from the commit indexes that
// the leader announces in its appends.

// maxAnnouncements limits the unapplied announcements that are kept. At the limit, each new announcement replaces the
// newest one. A node that is catching up may then report a greater lag than it really has.
const maxAnnouncements = 256

// An announcement records that, at the time at, the leader had committed nothing beyond index.
type announcement struct {
	index uint64
	at    time.Time
}

// leaderCommits records the commit indexes that leaders announce. Raft caps a follower's commit
// index at the end of its own log, so that does not show how far behind the follower is.
type leaderCommits struct {
	mu             sync.Mutex     // guards all fields
	first, highest uint64         // the first and the highest commit index announced since this node started
	term           uint64         // the term of the latest append with a commit index
	arrived        time.Time      // when that append arrived
	termEntry      uint64         // the index of an entry that the leader created in that term; 0 if none is known
	unapplied      []announcement // the announcements that are newer than currentAt, oldest first
	currentAt      time.Time      // the latest time at which this node is known to have been current
}

// note records the commit index of an incoming append. It ignores other messages, and appends of a term before
// ownTerm, the term of this node.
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
	// Learn no time from a commit index that may be outdated. That applies to an index below the highest one so far. It
	// also applies if an append with entries repeats the highest index: the append may be a retry, which still carries
	// the commit index of its first attempt.
	mayBeOld := len(a.Entries) > 0 && a.LeaderCommitIndex == c.highest
	if mayBeOld || a.LeaderCommitIndex < c.highest {
		return
	}
	c.highest = a.LeaderCommitIndex
	// The commit index covers all commits of earlier leaders only once this leader has committed an entry of its own
	// term.
	coversEarlierTerms := c.termEntry != 0 && a.LeaderCommitIndex >= c.termEntry
	if sentAfter.IsZero() || !coversEarlierTerms {
		return
	}
	// Replace the newest announcement if the list is full, or if that announcement has the same index.
	if n := len(c.unapplied); n == maxAnnouncements || (n > 0 && c.unapplied[n-1].index == c.highest) {
		c.unapplied = c.unapplied[:n-1]
	}
	c.unapplied = append(c.unapplied, announcement{c.highest, sentAfter})
}

// firstOfOwnTerm looks at the append's previous entry and at its entries, and returns the index of the first one that
// was created in the append's own term. It returns 0 if there is none.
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

// noteArrivalLocked records the arrival of an append with a commit index. It returns a time after which the append was
// sent, or zero if none is known, as for the first append after a change of leader.
//
// The append's own arrival time won't do: it may have waited in the network, or while this process was paused. But a
// leader sends a commit index only after the previous one has arrived, so the previous arrival is a safe bound.
func (c *leaderCommits) noteArrivalLocked(term uint64) (sentAfter time.Time) {
	switch c.term {
	case term: // the same leader as in the previous append
		sentAfter = c.arrived
	case 0: // the first append since this node started
		sentAfter = time.Now()
	}
	c.term = term
	c.arrived = time.Now()
	return sentAfter
}

// latestApplied returns the time of the newest announcement whose index has been applied, or zero if there is none.
func (c *leaderCommits) latestApplied(applied func(index uint64) bool) time.Time {
	c.mu.Lock()
	list := slices.Clone(c.unapplied)
	c.mu.Unlock()
	// The applied announcements are at the start of the list.
	count := sort.Search(len(list), func(i int) bool { return !applied(list[i].index) })
	if count == 0 {
		return time.Time{}
	}
	return list[count-1].at
}

// advance records that this node was current at the given time, and drops the announcements up to that time.
// It returns the latest time at which the node is known to have been current.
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
	return t.receiver.commits.first, t.receiver.commits.highest
}

// CurrentAt returns the latest time such that this node is known to have applied every change acknowledged by then.
// It returns zero if no such time is known.
//
// ledTerm is the term in which this node leads and has caught up, or 0 if it doesn't. applied reports whether the
// state machine has applied the log up to an index.
func (t *Transport) CurrentAt(ledTerm uint64, applied func(index uint64) bool) time.Time {
	if ledTerm != 0 {
		// A leader is current at the latest time at which, as a majority has confirmed, it was still the leader.
		return t.receiver.commits.advance(t.router.quorum.majorityStamp(ledTerm).at)
	}
	return t.receiver.commits.advance(t.receiver.commits.latestApplied(applied))
}
