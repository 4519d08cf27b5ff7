package pipeline

import (
	"time"

	"github.com/hashicorp/raft"
)

// An exchange is an append and its answer. It implements raft.AppendFuture.
type exchange struct {
	number    uint64
	start     time.Time
	args      raft.AppendEntriesRequest
	announces bool // it has the commit index
	overlaps  bool // another was in flight when it began

	done chan struct{} // closed once what follows is set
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

// failure is nil if Raft would go on after this answer.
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
