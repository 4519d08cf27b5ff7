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
// Raft's main goroutine takes messages from the receiver's inbox. That channel is unbuffered, so a send to it blocks
// while Raft waits for its disk.

// maxOverlapWait is how long consecutive overlapping appends may wait, in total, for Raft's main goroutine.
const maxOverlapWait = 40 * time.Millisecond

// answerHeartbeat lets Raft's handler, handle, answer a heartbeat. It adds an announcement to the answer, which tells
// the leader that this node can take overlapping appends, and puts them in order.
func (rc *receiver) answerHeartbeat(rpc raft.RPC, handle func(raft.RPC)) {
	answers := make(chan raft.RPCResponse, 1)
	handle(raft.RPC{Command: rpc.Command, RespChan: answers})
	select {
	case answer := <-answers:
		if resp, ok := answer.Response.(*raft.AppendEntriesResponse); ok {
			resp.Addr = []byte(orderingAnnouncement) // a fixed word in place of the address
		}
		rpc.Respond(answer.Response, answer.Error)
	default: // handle has returned without an answer, so Raft has shut down
	}
}

// deliverOverlapping gives an append to Raft's main goroutine, or refuses it if Raft stays busy for too long.
// Consecutive appends share maxOverlapWait: each may wait only for what the earlier ones have left of it. When Raft
// takes an append immediately, the full time is available again.
func (rc *receiver) deliverOverlapping(rpc raft.RPC) {
	select {
	case rc.inbox <- rpc:
		rc.overlapWaitNanos.Store(0)
		rc.order.noteDelivered(rpc.Command)
		return
	default:
	}
	began := time.Now()
	defer func() { rc.overlapWaitNanos.Add(int64(time.Since(began))) }()
	select {
	case rc.inbox <- rpc:
		rc.order.noteDelivered(rpc.Command)
	case <-rc.closed:
	case <-time.After(maxOverlapWait - time.Duration(rc.overlapWaitNanos.Load())):
		rc.refuseOverlapping(rpc)
	}
}

// holdOrRefuse holds back an append that has arrived before its predecessor, or refuses it if it can't be held.
func (rc *receiver) holdOrRefuse(early raft.RPC) {
	if !rc.order.hold(early) {
		rc.refuseOverlapping(early)
	}
}

// refuseOverlapping refuses an append, which makes the leader go back to one append at a time, without a backoff.
// Unlike a refusal by Raft, it logs no warning.
func (rc *receiver) refuseOverlapping(rpc raft.RPC) {
	rc.order.gaveUp.Store(true) // the appends after this one need not wait for it any longer
	// Success stays false, and the header has no note (nil).
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: rc.router.headerWith(nil), NoRetryBackoff: true}, nil)
}
