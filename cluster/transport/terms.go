package transport

import (
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// Nodes take part in an election only in a term that is greater than all before. So a single
// message with the greatest possible term would end all elections, on every node, for good.
const (
	// firstTerms is far more than elections can reach, also where a clock is wrong.
	firstTerms = 1 << 40
	// termsPerSecond are added to that for each second since 2000, which is more than
	// elections can use up. So whatever an attacker sends, there are always terms left.
	termsPerSecond = 1000
)

// TermLimit is the greatest term that a node believes in at this time. It doesn't depend on the
// term that the node is in: nodes that stopped believing each other's terms, because one was away
// or was led ahead in small steps, would never find together again.
func TermLimit(now time.Time) uint64 {
	seconds := now.Unix() - time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).Unix()
	return firstTerms + termsPerSecond*uint64(max(seconds, 0))
}

// termLimiter refuses answers whose term is beyond the limit of the moment.
type termLimiter struct {
	Network
	now func() time.Time
}

// checkTermLimit looks at a request or an answer.
func checkTermLimit(message any, now time.Time) error {
	if term, limit := latestTerm(message), TermLimit(now); term > limit {
		return fmt.Errorf("refused a message of term %d: no cluster can have had more than %d elections by now", term, limit)
	}
	return nil
}

// latestTerm is the greatest term that a message of Raft mentions.
func latestTerm(message any) uint64 {
	switch m := message.(type) {
	case *raft.AppendEntriesRequest:
		latest := max(m.Term, m.PrevLogTerm)
		for _, e := range m.Entries {
			latest = max(latest, e.Term)
		}
		return latest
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
