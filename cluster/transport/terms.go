package transport

import (
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// This file refuses messages with absurdly high terms. Each election needs a greater term than all before it. So a
// single message with the greatest possible term would end all elections, on every node, for good.
const (
	// baseTermLimit is the limit's value in the year 2000, and the least that it can be. Real elections never get that
	// far, so even a node whose clock is wrong accepts all real terms.
	baseTermLimit = 1 << 40
	// termsPerSecond is added to the limit for each second since the year 2000. An attacker can push the term up to the
	// limit, but the limit rises faster than elections use terms, so there are always terms left.
	termsPerSecond = 1000
)

// TermLimit returns the greatest term that a node accepts at the given time. The limit doesn't depend on the node's own
// term. If it did, two nodes whose terms had drifted far apart, because one was away or was pushed ahead in small steps,
// would refuse each other's messages for ever.
func TermLimit(now time.Time) uint64 {
	seconds := now.Unix() - time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).Unix()
	return baseTermLimit + termsPerSecond*uint64(max(seconds, 0))
}

// termLimiter is the sending layer that turns an answer with a term above TermLimit into an error.
type termLimiter struct {
	Network
	now func() time.Time
}

// checkTermLimit returns an error if a request or an answer mentions a term above TermLimit.
func checkTermLimit(message any, now time.Time) error {
	if term, limit := highestTerm(message), TermLimit(now); term > limit {
		return fmt.Errorf("refused a message of term %d: no cluster can have had more than %d elections by now", term, limit)
	}
	return nil
}

// highestTerm returns the greatest term that a Raft message mentions.
func highestTerm(message any) uint64 {
	switch m := message.(type) {
	case *raft.AppendEntriesRequest:
		highest := max(m.Term, m.PrevLogTerm)
		for _, e := range m.Entries {
			highest = max(highest, e.Term)
		}
		return highest
	case *raft.RequestVoteRequest:
		return max(m.Term, m.LastLogTerm)
	case *raft.RequestPreVoteRequest:
		return max(m.Term, m.LastLogTerm)
	case *raft.InstallSnapshotRequest:
		return max(m.Term, m.LastLogTerm)
	case *raft.AppendEntriesResponse:
		return m.Term
	case *raft.RequestVoteResponse:
		return m.Term
	case *raft.RequestPreVoteResponse:
		return m.Term
	case *raft.InstallSnapshotResponse:
		return m.Term
	}
	return 0 // TimeoutNow has none
}

// checkAnswer returns err if the call failed, and otherwise checks the term of the answer.
func (t termLimiter) checkAnswer(err error, message any) error {
	if err != nil {
		return err
	}
	return checkTermLimit(message, t.now())
}

func (t termLimiter) AppendEntries(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	return t.checkAnswer(t.Network.AppendEntries(id, to, args, resp), resp)
}

func (t termLimiter) RequestVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	return t.checkAnswer(t.Network.RequestVote(id, to, args, resp), resp)
}

func (t termLimiter) RequestPreVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	return t.checkAnswer(t.Network.RequestPreVote(id, to, args, resp), resp)
}

func (t termLimiter) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	return t.checkAnswer(t.Network.InstallSnapshot(id, to, args, resp, data), resp)
}
