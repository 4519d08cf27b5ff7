package transport

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

// voteRetrier repeats a request for a vote as long as its election lasts. A slow disk can take longer
// than the network's timeout to store a vote, and the voter then answers the repetition at once.
type voteRetrier struct {
	Network
	ctx  context.Context
	node Node
}

func (t voteRetrier) RequestVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	began := time.Now()
	for {
		err := t.Network.RequestVote(id, to, args, resp)
		if err == nil || !await.Sleep(t.ctx, retryPause) || !t.isCandidate(args.Term, began) {
			return err
		}
	}
}

// isCandidate reports whether Raft may still wait for votes that it has asked for at some time.
func (t voteRetrier) isCandidate(term uint64, since time.Time) bool {
	r := t.node.runningRaft()
	if r == nil || r.State() != raft.Candidate || r.CurrentTerm() != term {
		return false
	}
	return time.Since(since) < 2*r.ReloadableConfig().ElectionTimeout
}
