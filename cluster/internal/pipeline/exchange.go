package pipeline

import (
	"time"

	"github.com/hashicorp/raft"
)

// An exchange is an append and its answer. It implements raft.AppendFuture.
type exchange struct {
	number    uint64    // counts the exchanges of a pipeline, from 1
	start     time.Time // when Raft handed over the append
	args      raft.AppendEntriesRequest
	announces bool // it is the one append in flight that carries the leader's commit index
	overlaps  bool // another append was in flight when it began

	done chan struct{} // closed once resp and err are final
	resp *raft.AppendEntriesResponse
	err  error
}

func (x *exchange) Start() time.Time                      { return x.start }
func (x *exchange) Request() *raft.AppendEntriesRequest   { return &x.args }
func (x *exchange) Response() *raft.AppendEntriesResponse { return x.resp }

func (x *exchange) Error() error {
	<-x.done
	return x.err
}

// failure returns why the append failed, or nil if it succeeded. That is the error of sending it, or else errRefused if
// the follower has refused it or is in a later term.
func (x *exchange) failure() error {
	if x.err == nil && (!x.resp.Success || x.resp.Term > x.args.Term) {
		return errRefused
	}
	return x.err
}

// Bytes returns the size of the data in an append's entries.
func Bytes(args *raft.AppendEntriesRequest) int {
	size := 0
	for _, entry := range args.Entries {
		size += len(entry.Data)
	}
	return size
}
