package transport

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

// voteRetrier is the sending layer that retries a failed vote request for as long as its election lasts. A slow disk can
// take longer than the network's timeout to store a vote. Once the vote is stored, the voter answers a retry immediately.
type voteRetrier struct {
	Network
	ctx  context.Context // done when the node shuts down
	node Node
}

func (t voteRetrier) RequestVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	began := time.Now()
	for {
		err := t.Network.RequestVote(id, to, args, resp)
		// Stop if the voter has answered. Otherwise pause briefly, and stop if the node shuts down or the election is
		// over.
		if err == nil || !await.Sleep(t.ctx, retryPause) || !t.isCandidate(args.Term, began) {
			return err
		}
	}
}

// isCandidate reports whether Raft may still be waiting for the votes that it requested at the time since. Raft's
// randomized election timeout is at most twice the configured one.
func (t voteRetrier) isCandidate(term uint64, since time.Time) bool {
	r := t.node.runningRaft() // nil while Raft starts
	if r == nil || r.State() != raft.Candidate || r.CurrentTerm() != term {
		return false
	}
	return time.Since(since) < 2*r.ReloadableConfig().ElectionTimeout
}
