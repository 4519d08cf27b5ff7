package transport

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A stamp is taken just before an append is sent.
type stamp struct {
	sequence uint64    // orders appends and reads, without a clock
	at       time.Time // only for reporting a lag
}

// quorum records which appends the voters have accepted from this leader.
//
// A voter that accepts an append of a term has not voted in a later one. So if a majority accepts
// appends that were sent after some moment, no later term had a leader at that moment. It doesn't
// matter how long the answers take.
type quorum struct {
	self   raft.ServerID
	voters func(term uint64) []raft.Server // none unless this node leads in the term; must not block

	mu       sync.Mutex // guards what follows
	sequence uint64     // of the latest stamp
	term     uint64     // the latest in which this node has led
	accepted map[raft.ServerID]stamp
	heard    time.Time       // when accepted last changed
	waiting  []*confirmation // oldest first
	latency  time.Duration   // of the latest confirmation
}

// A confirmation is shared by the reads that began between two appends.
type confirmation struct {
	term  uint64
	first stamp // of the first append that counts
	done  chan struct{}
	err   error // set before done is closed
}

// voters returns those of Raft's latest configuration, or none unless the node leads in this term.
func (n Node) voters(term uint64) (voters []raft.Server) {
	r := n.runningRaft()
	if r == nil {
		return nil
	}
	servers := r.GetConfiguration().Configuration().Servers
	if r.State() != raft.Leader || r.CurrentTerm() != term { // afterwards, so that the configuration is of this term
		return nil
	}
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			voters = append(voters, s)
		}
	}
	return voters
}

func (q *quorum) stamp() stamp {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.sequence++
	return stamp{q.sequence, time.Now()}
}

// noteAnswer counts the answer to an append if it is a success in the append's term, bears the
// addressee's id, and is not a copy's. It reports whether it has counted it.
func (q *quorum) noteAnswer(id raft.ServerID, term uint64, sent stamp, answer *raft.AppendEntriesResponse) bool {
	if !answer.Success || answer.Term != term || string(answer.ID) != string(id) || isOfCopy(answer) {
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
		q.heard = time.Now()
	}
	q.settleLocked()
	return true
}

// silentFor returns for how long no node has accepted an append of a term. It is 0 until the first has.
func (q *quorum) silentFor(term uint64) time.Duration {
	q.mu.Lock()
	defer q.mu.Unlock()
	if term != q.term {
		return 0
	}
	return time.Since(q.heard)
}

// confirmed returns the latest stamp from which on a majority has accepted appends of a term.
func (q *quorum) confirmed(term uint64) stamp {
	q.mu.Lock()
	defer q.mu.Unlock()
	latest, _ := q.confirmedLocked(term)
	return latest
}

func (q *quorum) confirmedLocked(term uint64) (latest stamp, leads bool) {
	voters := q.voters(term)
	if len(voters) == 0 {
		return stamp{}, false
	}
	stamps := make([]stamp, len(voters))
	for i, voter := range voters {
		if voter.ID == q.self {
			stamps[i] = q.nextLocked()
		} else if term == q.term {
			stamps[i] = q.accepted[voter.ID]
		}
	}
	slices.SortFunc(stamps, func(a, b stamp) int { return cmp.Compare(b.sequence, a.sequence) })
	return stamps[len(stamps)/2], true
}

func (q *quorum) nextLocked() stamp { return stamp{q.sequence + 1, time.Now()} }

// request returns a confirmation for which only appends count that are sent from now on.
func (q *quorum) request(term uint64) *confirmation {
	q.mu.Lock()
	defer q.mu.Unlock()
	first := q.nextLocked()
	if c := q.newestLocked(); c != nil && c.term == term && c.first.sequence == first.sequence {
		return c
	}
	c := &confirmation{term: term, first: first, done: make(chan struct{})}
	q.waiting = append(q.waiting, c)
	q.settleLocked() // a single voter needs nobody
	return c
}

// pending ends the confirmations that are decided. It returns the newest of the others, or nil,
// and how long the last successful one took.
func (q *quorum) pending() (newest *confirmation, latency time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.settleLocked()
	return q.newestLocked(), q.latency
}

func (q *quorum) newestLocked() *confirmation {
	if len(q.waiting) == 0 {
		return nil
	}
	return q.waiting[len(q.waiting)-1]
}

// settleLocked ends the confirmations that have their majority, or whose term is over.
func (q *quorum) settleLocked() {
	for len(q.waiting) > 0 {
		c := q.waiting[0]
		latest, leads := q.confirmedLocked(c.term)
		switch {
		case !leads:
			c.err = raft.ErrLeadershipLost
		case latest.sequence < c.first.sequence:
			return
		default:
			q.latency = time.Since(c.first.at)
		}
		close(c.done)
		q.waiting = q.waiting[1:]
	}
}
