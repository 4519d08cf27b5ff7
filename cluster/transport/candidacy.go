package transport

import (
	"errors"
	"sync"

	"github.com/hashicorp/raft"
)

var errAwaitsVotes = errors.New("this node is a candidate, and waits for a vote")

// A candidacy tracks the votes that this node's election waits for. Meanwhile the node refuses
// pre-votes, or a quick voter would begin the next term before a slow one has stored its vote.
//
// It waits only for voters that have just granted its pre-vote, and only until they answer or its
// election times out. So a dead voter or a split vote keeps nobody else from standing.
type candidacy struct {
	Network

	mu       sync.Mutex               // guards both maps, whose values are terms
	preVoted map[raft.ServerID]uint64 // the last pre-vote that each voter has granted
	awaited  map[raft.ServerID]uint64
}

func newCandidacy(network Network) *candidacy {
	return &candidacy{Network: network, preVoted: map[raft.ServerID]uint64{}, awaited: map[raft.ServerID]uint64{}}
}

func (c *candidacy) RequestPreVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	c.stopWaiting(id, args.Term-1) // that election has timed out
	err := c.Network.RequestPreVote(id, to, args, resp)
	if err == nil && resp.Granted {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.preVoted[id] = args.Term
	}
	return err
}

func (c *candidacy) RequestVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	c.mu.Lock()
	if c.preVoted[id] == args.Term || args.LeadershipTransfer { // a hand-over has no pre-votes
		c.awaited[id] = args.Term
	}
	c.mu.Unlock()
	defer c.stopWaiting(id, args.Term)
	return c.Network.RequestVote(id, to, args, resp)
}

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
