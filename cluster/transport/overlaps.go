package transport

import (
	"time"

	"github.com/hashicorp/raft"
)

// This file is the follower's side of overlapping appends. A follower's disk may become slow while many appends are in
// flight. Each would need a flush, and a lease's renewal would wait for all of those flushes, which could cost the
// lease (P7). So the follower refuses overlapping appends that have to wait too long, and the leader resends their
// entries in a single append.
//
// The receiver's fields that are used here:
//
//   - inbox is the unbuffered channel from which Raft's main goroutine takes messages.
//   - waited is how long consecutive overlapping appends have waited for Raft, in nanoseconds.
//   - order holds back appends that arrive before their predecessor. It is told of each delivery and each refusal.

// maxOverlapWait is how long consecutive overlapping appends may wait, in total, for Raft's main goroutine.
const maxOverlapWait = 40 * time.Millisecond

// answerHeartbeat lets Raft handle a heartbeat, and announces in the answer that this node orders appends.
func (rc *receiver) answerHeartbeat(rpc raft.RPC, handle func(raft.RPC)) {
	answers := make(chan raft.RPCResponse, 1)
	handle(raft.RPC{Command: rpc.Command, RespChan: answers})
	select {
	case answer := <-answers:
		if resp, ok := answer.Response.(*raft.AppendEntriesResponse); ok {
			resp.Addr = []byte(orderingAddress)
		}
		rpc.Respond(answer.Response, answer.Error)
	default: // Raft has shut down
	}
}

// deliverOverlapping gives an append to Raft's main goroutine, or refuses it. Those that queue up share the patience.
func (rc *receiver) deliverOverlapping(rpc raft.RPC) {
	select {
	case rc.inbox <- rpc:
		rc.waited.Store(0)
		rc.order.noteDelivered(rpc.Command)
		return
	default:
	}
	began := time.Now()
	defer func() { rc.waited.Add(int64(time.Since(began))) }()
	select {
	case rc.inbox <- rpc:
		rc.order.noteDelivered(rpc.Command)
	case <-rc.closed:
	case <-time.After(maxOverlapWait - time.Duration(rc.waited.Load())):
		rc.refuseOverlapping(rpc)
	}
}

func (rc *receiver) holdOrRefuse(early raft.RPC) {
	if !rc.order.hold(early) {
		rc.refuseOverlapping(early)
	}
}

// refuseOverlapping ends the leader's pipeline. Unlike Raft's own refusal, it logs no warning.
func (rc *receiver) refuseOverlapping(rpc raft.RPC) {
	rc.order.broken.Store(true)
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: rc.router.headerWith(nil), NoRetryBackoff: true}, nil)
}
