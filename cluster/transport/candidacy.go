package transport

import (
	"errors"
	"sync"

	"github.com/hashicorp/raft"
)

var errAwaitsVotes = errors.New("this node is a candidate, and waits for a vote")

// A candidacy is the sending layer that tracks which votes this node, as a candidate, is waiting for. While it waits,
// the node refuses other nodes' pre-vote requests: the receiving side asks awaitsVotes. (A pre-vote is the trial vote
// that a node must win before it begins a new term.) Without that refusal, a voter with a quick disk would begin the
// next term before a voter with a slow disk has stored its vote.
//
// The node waits only for voters that have just granted its pre-vote, and only until they answer or its election times
// out. So a dead voter or a split vote keeps no other node from standing for election.
type candidacy struct {
	Network

	mu       sync.Mutex               // guards both maps
	preVoted map[raft.ServerID]uint64 // the term of the last pre-vote that each voter has granted
	awaited  map[raft.ServerID]uint64 // the term in which this node waits for each voter's vote
}

func newCandidacy(network Network) *candidacy {
	return &candidacy{Network: network, preVoted: map[raft.ServerID]uint64{}, awaited: map[raft.ServerID]uint64{}}
}

// RequestPreVote sends the request, and records a pre-vote that is granted.
func (c *candidacy) RequestPreVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	c.stopWaiting(id, args.Term-1) // a new pre-vote means that the previous term's election has timed out
	err := c.Network.RequestPreVote(id, to, args, resp)
	if err == nil && resp.Granted {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.preVoted[id] = args.Term
	}
	return err
}

// RequestVote sends the request. While it is in flight, the vote counts as awaited if the voter has granted the
// pre-vote for this term, or if the election is part of a hand-over, which has no pre-votes.
func (c *candidacy) RequestVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	c.mu.Lock()
	if c.preVoted[id] == args.Term || args.LeadershipTransfer {
		c.awaited[id] = args.Term
	}
	c.mu.Unlock()
	defer c.stopWaiting(id, args.Term)
	return c.Network.RequestVote(id, to, args, resp)
}

// stopWaiting ends the wait for a voter's vote, if that wait belongs to the given term.
func (c *candidacy) stopWaiting(id raft.ServerID, term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.awaited[id] == term {
		delete(c.awaited, id)
	}
}

// awaitsVotes reports whether Raft is a candidate that waits for a vote. r is nil while Raft starts.
func (c *candidacy) awaitsVotes(r *raft.Raft) bool {
	if r == nil || r.State() != raft.Candidate {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, term := range c.awaited {
		if term == r.CurrentTerm() {
			return true
		}
	}
	return false
}
