package transport

import (
	"slices"

	"github.com/hashicorp/raft"
)

// This file merges consecutive appends on a follower. Overlapping appends that arrive before their predecessor are held
// back (order.go). After a lost packet, many are held, and all become deliverable when the missing one arrives. If each
// needed its own flush, the later ones would wait too long, and the follower would refuse them (overlaps.go). So Raft
// gets them as a single append.

// continues reports whether the second append is of the same term as the first, and begins where the first ends.
func continues(first, second raft.RPC) bool {
	a := first.Command.(*raft.AppendEntriesRequest)
	b := second.Command.(*raft.AppendEntriesRequest)
	index, term := a.PrevLogEntry, a.PrevLogTerm // where the first append ends, if it has no entries
	if len(a.Entries) > 0 {
		last := a.Entries[len(a.Entries)-1]
		index, term = last.Index, last.Term
	}
	return b.Term == a.Term && b.PrevLogEntry == index && b.PrevLogTerm == term
}

// mergeAppends merges two appends, of which the second continues the first. Raft's answer to the merged append goes to
// both. The parameter closed signals the transport's shutdown, which ends the wait for that answer.
func mergeAppends(first, second raft.RPC, closed <-chan struct{}) raft.RPC {
	joined := *first.Command.(*raft.AppendEntriesRequest)
	rest := second.Command.(*raft.AppendEntriesRequest)
	joined.Entries = slices.Concat(joined.Entries, rest.Entries)
	joined.LeaderCommitIndex = max(joined.LeaderCommitIndex, rest.LeaderCommitIndex)
	answers := make(chan raft.RPCResponse, 1)
	go func() {
		select {
		case answer := <-answers:
			first.RespChan <- answer
			second.RespChan <- answer
		case <-closed:
		}
	}()
	return raft.RPC{Command: &joined, RespChan: answers}
}
