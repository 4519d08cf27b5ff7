package transport

import (
	"slices"

	"github.com/hashicorp/raft"
)

// After a lost packet, many held appends become due at once. With a flush for each, they would
// look like the queue before a slow disk, and be refused. So Raft gets them as one.

// continues reports whether an append is of the same leader as another, and begins where that ends.
func continues(first, second raft.RPC) bool {
	a := first.Command.(*raft.AppendEntriesRequest)
	b := second.Command.(*raft.AppendEntriesRequest)
	index, term := a.PrevLogEntry, a.PrevLogTerm
	if len(a.Entries) > 0 {
		last := a.Entries[len(a.Entries)-1]
		index, term = last.Index, last.Term
	}
	return b.Term == a.Term && b.PrevLogEntry == index && b.PrevLogTerm == term
}

// join returns one append for two, of which the second continues the first. Both get its answer.
func join(first, second raft.RPC, closed <-chan struct{}) raft.RPC {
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
