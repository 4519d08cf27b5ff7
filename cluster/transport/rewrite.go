package transport

import (
	"math"

	"github.com/hashicorp/raft"
)

// rewrite adjusts an incoming request that is valid in the Raft algorithm, but that hashicorp/raft v1.8.0 would refuse
// for ever. It changes only a copy of the request, because an in-memory transport shares the original with the sender.
// It may call deliver to give Raft another message ahead of this one.
func rewrite(r *raft.Raft, request any, deliver func(raft.RPC)) any {
	switch q := request.(type) {
	case *raft.AppendEntriesRequest:
		return skipApplied(*q, r.AppliedIndex())
	case *raft.RequestPreVoteRequest:
		forgetLeader(r, deliver)
		rewritten := *q
		rewritten.ID = asVoter(r, q.ID)
		return &rewritten
	case *raft.RequestVoteRequest:
		rewritten := *q
		// The library records a vote under the candidate's address alone. addressWithID appends the candidate's real id
		// to the address, so that another node at that address can't get the same vote.
		rewritten.ID, rewritten.Addr = asVoter(r, q.ID), addressWithID(q.RPCHeader)
		return &rewritten
	}
	return request
}

// skipApplied removes the part of an append that this node has applied. That part is committed, so it matches the
// leader's log. The library would compare it with this node's log, where a snapshot may have left no entry or a
// divergent one, and ask for the snapshot again (hashicorp/raft#697). Such divergent entries do no harm: the node's
// storage drops them when it stores the next entry.
func skipApplied(q raft.AppendEntriesRequest, applied uint64) *raft.AppendEntriesRequest {
	count := uint64(len(q.Entries))
	// Cap the commit index: the library would commit up to the end of its own log, which may diverge after this append.
	q.LeaderCommitIndex = min(q.LeaderCommitIndex, q.PrevLogEntry+count)
	if q.PrevLogEntry <= applied {
		// Drop the entries up to the index applied, which may be all of them.
		q.Entries = q.Entries[min(applied-q.PrevLogEntry, count):]
		q.PrevLogEntry, q.PrevLogTerm = 0, 0 // with these zeros, the library skips its comparison
	}
	return &q
}

// asVoter returns the id to put into a candidate's request, so that the library considers the request.
//
// The library refuses candidates that are not voters in this node's configuration. But this node may have missed the
// promotion of the only candidate that can win. So while this node knows no leader, asVoter substitutes a voter's id for
// such a candidate's, and the logs alone decide. The library uses the id only for that check: it records the vote under
// the candidate's address (see addressWithID).
func asVoter(r *raft.Raft, candidate []byte) []byte {
	if leader, _ := r.LeaderWithID(); leader != "" {
		return candidate
	}
	standIn := candidate // becomes the id of any voter, unless the candidate turns out to be one
	for _, s := range r.GetConfiguration().Configuration().Servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		if string(s.ID) == string(candidate) {
			return candidate
		}
		standIn = []byte(s.ID)
	}
	return standIn
}

// forgetLeader handles a node that is a candidate and yet knows a leader, which happens if a snapshot arrives during
// its election. A node that knows a leader refuses votes, and only followers ever time a leader out. So this candidate
// would refuse all votes long after that leader is gone.
//
// forgetLeader delivers an append without a sender, which makes the node a follower without a leader. The append's
// previous entry has an impossible index, so it matches no log, and changes nothing else.
func forgetLeader(r *raft.Raft, deliver func(raft.RPC)) {
	term := r.CurrentTerm()
	if leader, _ := r.LeaderWithID(); leader == "" || r.State() != raft.Candidate {
		return
	}
	deliver(raft.RPC{
		Command:  &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term, PrevLogEntry: math.MaxUint64},
		RespChan: make(chan raft.RPCResponse, 1),
	})
}
