package transport

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// This file keeps the answers of a copy from deciding anything. A copy may have missed an election in which the real
// member voted. If the copy's answers counted, a replaced leader could use them to go on committing and serving reads
// (P9). But the copy needs entries to catch up, and Raft counts every answer that it gets. So a copy marks its answers
// with a note, and the leader withholds them from Raft until a majority without copies has given the same answer.

var errOnlyACopy = errors.New("a copy has answered, and no majority without it")

// markedIfCopy is the copy's side. If this node is a copy and rpc is an append, it wraps rpc so that the answer carries
// the note "copy". Otherwise it returns rpc unchanged.
func (rc *receiver) markedIfCopy(rpc raft.RPC) raft.RPC {
	if _, ok := rpc.Command.(*raft.AppendEntriesRequest); !ok || rc.node.checkNotCopy() == nil {
		return rpc
	}
	answers := make(chan raft.RPCResponse, 1)
	marked := rpc
	marked.RespChan = answers
	go func() {
		select {
		case answer := <-answers:
			if resp, ok := answer.Response.(*raft.AppendEntriesResponse); ok {
				resp.RPCHeader = rc.router.headerWith([]byte(copyNote))
			}
			rpc.Respond(answer.Response, answer.Error)
		case <-rc.closed:
		}
	}()
	return marked
}

// copyFilter is the leader's side: it keeps the answers of copies from deciding a commit or confirming leadership.
type copyFilter struct {
	node   Node
	quorum *quorum // records which appends the voters have accepted; it ignores the answers of copies
	// sleepIfReplicating sleeps for d and returns true. It returns false if this node no longer replicates to the node
	// id in the term, or shuts down.
	sleepIfReplicating func(id raft.ServerID, term uint64, d time.Duration) (waited bool)
}

// holdUntilDecided blocks until Raft may see the answer to an append. Only a copy's success has to wait. It fails if
// this node stops leading first. sent marks when the append was sent: a later append has a greater sent.sequence.
func (f *copyFilter) holdUntilDecided(id raft.ServerID, sent stamp, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if !resp.Success || !isFromCopy(resp) {
		return nil
	}
	lastAcked := args.PrevLogEntry + uint64(len(args.Entries))
	for !f.decidedWithoutCopy(args.Term, sent, lastAcked) {
		if !f.sleepIfReplicating(id, args.Term, pollEvery) {
			return errOnlyACopy
		}
	}
	return nil
}

// decidedWithoutCopy reports whether the copy's answer can no longer decide anything: the log is committed up to index,
// and a majority of the voters has accepted appends of this term that were sent after the append to the copy (sent).
func (f *copyFilter) decidedWithoutCopy(term uint64, sent stamp, index uint64) bool {
	r := f.node.runningRaft()
	// Raft may count entries as committed that are not yet on a majority's disks. Those up to CommitLimit are.
	if r == nil || min(r.CommitIndex(), f.node.CommitLimit()) < index {
		return false
	}
	return f.quorum.majorityStamp(term).sequence > sent.sequence
}
