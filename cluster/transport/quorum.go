package transport

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// This file decides when a majority has confirmed that this node still leads, which a linearizable read waits for.

// A stamp marks the moment just before an append is sent.
type stamp struct {
	sequence uint64    // increases with each append, so it orders appends and reads without a clock
	at       time.Time // used only to measure lag and latency
}

// quorum records which appends the voters have accepted from this leader.
//
// A voter that accepts an append of a term has not voted in a later term. So suppose that a majority accepts appends
// that were sent after some moment. Then no later term had a leader at that moment, however long the answers took.
type quorum struct {
	self   raft.ServerID                   // this node's id
	voters func(term uint64) []raft.Server // returns none unless this node leads in the term; must not block

	mu             sync.Mutex              // guards what follows
	sequence       uint64                  // the sequence number of the latest stamp
	term           uint64                  // the latest term in which a node has accepted an append of this node
	accepted       map[raft.ServerID]stamp // for each node, the stamp of the latest append of that term that it has accepted
	lastAcceptedAt time.Time               // when the map accepted last changed
	waiting        []*confirmation         // the undecided confirmations, oldest first
	lastLatency    time.Duration           // how long the latest successful confirmation took
}

// A confirmation is a pending check that this node still leads in a term. Two reads share a confirmation if no append
// was sent between their starts.
type confirmation struct {
	term  uint64
	first stamp         // only appends from this stamp on count
	done  chan struct{} // closed when the confirmation has succeeded or failed
	err   error         // nil for a success; set before done is closed
}

// voters returns the voters of Raft's latest configuration, or none unless this node leads in the given term.
func (n Node) voters(term uint64) (voters []raft.Server) {
	r := n.runningRaft()
	if r == nil {
		return nil
	}
	servers := r.GetConfiguration().Configuration().Servers
	if r.State() != raft.Leader || r.CurrentTerm() != term { // checked after the read, so that the configuration is of this term
		return nil
	}
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			voters = append(voters, s)
		}
	}
	return voters
}

// newStamp returns a new stamp, for an append that is about to be sent.
func (q *quorum) newStamp() stamp {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.sequence++
	return stamp{q.sequence, time.Now()}
}

// noteAnswer records a node's answer to an append, and reports whether it counts. It counts if it is a success in the
// append's term, bears the addressee's id, and does not come from a copy.
func (q *quorum) noteAnswer(id raft.ServerID, term uint64, sent stamp, answer *raft.AppendEntriesResponse) bool {
	if !answer.Success || answer.Term != term || string(answer.ID) != string(id) || isFromCopy(answer) {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if term > q.term || q.accepted == nil {
		q.term = term
		q.accepted = map[raft.ServerID]stamp{}
	}
	if term == q.term && sent.sequence > q.accepted[id].sequence {
		q.accepted[id] = sent
		q.lastAcceptedAt = time.Now()
	}
	q.completeDecidedLocked()
	return true
}

// silentFor returns how long ago a node last accepted an append of the term. It returns 0 if no node has accepted one yet.
func (q *quorum) silentFor(term uint64) time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	if term != q.term {
		return 0
	}
	return time.Since(q.lastAcceptedAt)
}

// majorityStamp returns the latest stamp that a majority of the voters has reached in the term. A voter has reached a
// stamp if it has accepted the append with that stamp, or a later one. For example, if the leader's two followers have
// accepted the appends 7 and 9, the result is 9, because the leader itself counts too.
//
// It returns the zero stamp if there is none, or if this node doesn't lead in the term.
func (q *quorum) majorityStamp(term uint64) stamp {
	q.mu.Lock()
	defer q.mu.Unlock()
	latest, _ := q.majorityStampLocked(term)
	return latest
}

func (q *quorum) majorityStampLocked(term uint64) (latest stamp, leads bool) {
	voters := q.voters(term)
	if len(voters) == 0 {
		return stamp{}, false
	}
	stamps := make([]stamp, len(voters))
	for i, voter := range voters {
		if voter.ID == q.self {
			stamps[i] = q.peekStampLocked() // the leader's own agreement is always up to date
		} else if term == q.term {
			stamps[i] = q.accepted[voter.ID]
		}
	}
	// Sorted newest first, the stamps up to and including the middle one belong to a majority.
	slices.SortFunc(stamps, func(a, b stamp) int { return cmp.Compare(b.sequence, a.sequence) })
	return stamps[len(stamps)/2], true
}

// peekStampLocked returns the stamp that the next append would get, without using it up.
func (q *quorum) peekStampLocked() stamp { return stamp{q.sequence + 1, time.Now()} }

// requestConfirmation returns a confirmation for which only appends sent from now on count.
func (q *quorum) requestConfirmation(term uint64) *confirmation {
	q.mu.Lock()
	defer q.mu.Unlock()
	first := q.peekStampLocked()
	if c := q.newestLocked(); c != nil && c.term == term && c.first.sequence == first.sequence {
		return c
	}
	c := &confirmation{term: term, first: first, done: make(chan struct{})}
	q.waiting = append(q.waiting, c)
	q.completeDecidedLocked() // if this node is the only voter, the confirmation succeeds immediately
	return c
}

// pending completes the confirmations that are decided. It returns the newest one that still waits, or nil, and how
// long the last successful confirmation took.
func (q *quorum) pending() (newest *confirmation, latency time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.completeDecidedLocked()
	return q.newestLocked(), q.lastLatency
}

func (q *quorum) newestLocked() *confirmation {
	if len(q.waiting) == 0 {
		return nil
	}
	return q.waiting[len(q.waiting)-1]
}

// completeDecidedLocked completes the confirmations that have their majority, and fails those whose term is over.
func (q *quorum) completeDecidedLocked() {
	for len(q.waiting) > 0 {
		c := q.waiting[0]
		latest, leads := q.majorityStampLocked(c.term)
		switch {
		case !leads:
			c.err = raft.ErrLeadershipLost
		case latest.sequence < c.first.sequence: // no majority yet, so the newer confirmations must wait too
			return
		default: // confirmed
			q.lastLatency = time.Since(c.first.at)
		}
		close(c.done)
		q.waiting = q.waiting[1:]
	}
}
