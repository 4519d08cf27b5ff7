package transport

import (
	"math"

	"github.com/hashicorp/raft"
)

// rewrite changes a request that the Raft algorithm accepts, but that hashicorp/raft v1.7.3 would
// refuse for ever. It returns a copy: an in-memory transport shares the original with the sender.
// deliver gives Raft a message ahead of this one.
func rewrite(r *raft.Raft, request any, deliver func(raft.RPC)) any {
	switch q := request.(type) {
	case *raft.AppendEntriesRequest:
		return skipApplied(*q, r.AppliedIndex())
	case *raft.RequestPreVoteRequest:
		forgetLeader(r, deliver)
		own := *q
		own.ID = asVoter(r, q.ID)
		return &own
	case *raft.RequestVoteRequest:
		own := *q
		own.ID, own.Addr = asVoter(r, q.ID), withID(q.RPCHeader)
		return &own
	}
	return request
}

// skipApplied removes the part of an append that this node has applied. That part is committed, so
// it matches the leader's log. The library would compare it with this node's log, where a snapshot
// may have left no entry or a divergent one, and ask for the snapshot again (hashicorp/raft#697).
// storage.Store drops the divergent entries when the next one arrives.
func skipApplied(q raft.AppendEntriesRequest, applied uint64) *raft.AppendEntriesRequest {
	count := uint64(len(q.Entries))
	// The library commits up to the end of its own log, which may be divergent beyond this message.
	q.LeaderCommitIndex = min(q.LeaderCommitIndex, q.PrevLogEntry+count)
	if q.PrevLogEntry <= applied {
		q.Entries = q.Entries[min(applied-q.PrevLogEntry, count):]
		q.PrevLogEntry, q.PrevLogTerm = 0, 0 // nothing to compare
	}
	return &q
}

// asVoter returns an id under which the library considers a candidate.
//
// The library refuses candidates that have no vote in this node's configuration. But this node may
// have missed the promotion of the only candidate that can win. So while it knows no leader, the logs
// alone decide. The id serves only that check: the vote is recorded under the candidate's address (withID).
func asVoter(r *raft.Raft, candidate []byte) []byte {
	if leader, _ := r.LeaderWithID(); leader != "" {
		return candidate
	}
	standIn := candidate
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

// forgetLeader frees a candidate that has noted a leader, as it does when a snapshot arrives. Only
// followers time a leader out, so it would refuse all votes long after that leader is gone.
// An append without a sender makes it a follower of nobody. It matches no log, and changes nothing else.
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
