package transport

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// A copy of a member's data may have missed an election in which that member voted. If its answers
// counted, the replaced leader could go on committing and reading with it (P9). But the copy needs
// entries to catch up, and Raft counts every answer that it gets. So a copy marks its answers, and
// the leader holds them back until a majority without copies has given the same answer.

var errOnlyACopy = errors.New("a copy has answered, and no majority without it")

// markedIfCopy returns an append whose answer is marked if this node is a copy.
func (rc *receiver) markedIfCopy(rpc raft.RPC) raft.RPC {
	if _, ok := rpc.Command.(*raft.AppendEntriesRequest); !ok || rc.node.abstains() == nil {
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

// copyFilter keeps the answers of copies from deciding anything for a leader.
type copyFilter struct {
	node   Node
	quorum *quorum
	// pause is Transport.pause.
	pause func(id raft.ServerID, term uint64, d time.Duration) (waited bool)
}

// await returns once Raft may see the answer to an append. It fails if this node stops leading first.
func (f *copyFilter) await(id raft.ServerID, sent stamp, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if !resp.Success || !isOfCopy(resp) {
		return nil
	}
	last := args.PrevLogEntry + uint64(len(args.Entries))
	for !f.decided(args.Term, sent, last) {
		if !f.pause(id, args.Term, pollEvery) {
			return errOnlyACopy
		}
	}
	return nil
}

// decided reports whether the log is committed up to an index, and a majority of the voters has
// accepted appends of this term that were sent after the copy's.
func (f *copyFilter) decided(term uint64, sent stamp, index uint64) bool {
	r := f.node.runningRaft()
	if r == nil || min(r.CommitIndex(), f.node.CommitLimit()) < index {
		return false
	}
	return f.quorum.confirmed(term).sequence > sent.sequence
}
