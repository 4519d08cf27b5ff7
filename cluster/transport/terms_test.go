package transport

import (
	"io"
	"math"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// liar answers with a term.
type liar struct {
	Network
	term uint64
}

func (l liar) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, _ *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
	r.Term = l.term
	return nil
}

func (l liar) RequestVote(_ raft.ServerID, _ raft.ServerAddress, _ *raft.RequestVoteRequest, r *raft.RequestVoteResponse) error {
	r.Term = l.term
	return nil
}

func (l liar) RequestPreVote(_ raft.ServerID, _ raft.ServerAddress, _ *raft.RequestPreVoteRequest, r *raft.RequestPreVoteResponse) error {
	r.Term = l.term
	return nil
}

func (l liar) InstallSnapshot(_ raft.ServerID, _ raft.ServerAddress, _ *raft.InstallSnapshotRequest, r *raft.InstallSnapshotResponse, _ io.Reader) error {
	r.Term = l.term
	return nil
}

// Answers have terms as well, and Raft follows them.
func TestP9_AnAbsurdTermInAnAnswerIsNoAnswer(t *testing.T) {
	for term, refused := range map[uint64]bool{7: false, 1 << 40: false, 1 << 41: true, math.MaxUint64: true} {
		b := termLimiter{liar{term: term}, time.Now}
		for what, err := range map[string]error{
			"AppendEntries":   b.AppendEntries("", "", nil, new(raft.AppendEntriesResponse)),
			"RequestVote":     b.RequestVote("", "", nil, new(raft.RequestVoteResponse)),
			"RequestPreVote":  b.RequestPreVote("", "", nil, new(raft.RequestPreVoteResponse)),
			"InstallSnapshot": b.InstallSnapshot("", "", nil, new(raft.InstallSnapshotResponse), nil),
		} {
			if (err != nil) != refused {
				t.Errorf("%s answered with term %d: %v", what, term, err)
			}
		}
	}
}

func TestP9_NothingIsLearnedFromARequestWithAnAbsurdTerm(t *testing.T) {
	const absurd = math.MaxUint64
	from := headerOf("n2")
	for name, message := range map[string]any{
		"a heartbeat":              appendOf(absurd, 0, 0),
		"an append":                &raft.AppendEntriesRequest{RPCHeader: from, Term: absurd, LeaderCommitIndex: 9},
		"an entry":                 appendOf(2, 1, 1, absurd),
		"an append of old entries": appendOf(absurd, 1, 1, 2),
		"a snapshot":               snapshotOf(absurd, 9, 2),
		"a vote":                   &raft.RequestVoteRequest{RPCHeader: from, Term: absurd},
		"a vote's log":             &raft.RequestVoteRequest{RPCHeader: from, Term: 2, LastLogTerm: absurd},
		"a pre-vote":               &raft.RequestPreVoteRequest{RPCHeader: from, Term: absurd},
		"a pre-vote's log":         &raft.RequestPreVoteRequest{RPCHeader: from, Term: 2, LastLogTerm: absurd},
	} {
		withNode(t, func(t *testing.T, n *scriptedNode) {
			answer := <-n.send(message)
			_, heard := n.transport.Routes()
			_, commit := n.transport.LeaderCommits()
			if term := n.raft.CurrentTerm(); answer.Error == nil || term != 1 || len(heard) > 0 || commit > 0 {
				t.Errorf("%s: got %v, term %d, candidates %v, commit %d", name, answer.Error, term, heard, commit)
			}
		})
	}
}

func TestTheTermLimitGrowsFromTheYear2000(t *testing.T) {
	expect(t, "in 1970", TermLimit(time.Unix(0, 0)), baseTermLimit)
	expect(t, "after a second", TermLimit(time.Date(2000, 1, 1, 0, 0, 1, 0, time.UTC)), baseTermLimit+termsPerSecond)
}
