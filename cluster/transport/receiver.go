package transport

import (
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// A receiver takes every incoming message, and decides whether, when and in which form Raft gets it.
type receiver struct {
	node      Node
	router    *router
	candidacy *candidacy
	commits   leaderCommits
	order     reorderBuffer

	inbox      chan raft.RPC // to Raft's main goroutine; unbuffered, so no message waits after its checks
	installing chan struct{} // holds one while Raft installs a snapshot
	waited     atomic.Int64  // ns that overlapping appends have waited in a row

	closed chan struct{}
	close  func()
}

func newReceiver(router *router, candidacy *candidacy, n Node) *receiver {
	closed := make(chan struct{})
	return &receiver{
		node:       n,
		router:     router,
		candidacy:  candidacy,
		order:      reorderBuffer{node: n},
		inbox:      make(chan raft.RPC),
		installing: make(chan struct{}, 1),
		closed:     closed,
		close:      sync.OnceFunc(func() { close(closed) }),
	}
}

// run is the receiving goroutine. It ends when the receiver is closed.
func (rc *receiver) run(network Network) {
	for {
		rpc, ok := rc.order.next(network.Consumer(), rc.closed)
		if !ok {
			return
		}
		rc.receive(rpc)
	}
}

// receive takes a message through all steps. P9 depends on their order.
//
// Entries, snapshots and calls for an election take every step on the receiving goroutine. So no
// other leader's message changes the log between their checks and Raft's handler. Only messages
// that leave the log alone use other goroutines: a heartbeat runs on that of its connection
// (receiveHeartbeat), and a vote request may change goroutines in step 6.
func (rc *receiver) receive(rpc raft.RPC) {
	// 1. Refuse impossible terms, before anything is learned from the message.
	if err := checkTermLimit(rpc.Command, rc.node.Now()); err != nil {
		refuse(rpc, err)
		return
	}
	if err := checkLogTerms(rpc.Command); err != nil {
		refuse(rpc, err)
		return
	}
	// 2. Note a candidate's address, even if a later step refuses the candidate.
	rc.router.noteCandidate(rpc.Command)
	// 3. Answer a probe. That of a copy has this node's id, so step 4 would swallow it.
	if rc.answerProbe(rpc) {
		return
	}
	// 4. Answer this node's own message.
	if rc.answerOwn(rpc) {
		return
	}
	// 5. Hold an append that has overtaken another. When its turn comes, it begins again at step 1.
	if rc.order.isEarly(rpc.Command) {
		rc.holdOrRefuse(rpc)
		return
	}
	// 6. Keep copies out of elections, and let this node's own election finish.
	rc.admit(rpc)
}

// receiveAdmitted takes a message through the remaining steps.
func (rc *receiver) receiveAdmitted(rpc raft.RPC) {
	// 7. Note the leader's commit index, before step 9 caps it.
	rc.commits.note(rpc.Command, rc.node.currentTerm())
	// 8. Wait for a running snapshot, because step 9 reads the state that it leaves.
	r := rc.awaitRaft()
	if r == nil {
		return
	}
	// 9. Deliver a snapshot or a call for an election only if it is current. Rewrite other requests.
	switch q := rpc.Command.(type) {
	case *raft.InstallSnapshotRequest:
		rc.passSnapshot(r, rpc, q)
		return
	case *raft.TimeoutNowRequest:
		rc.passTimeoutNow(r, rpc, q)
		return
	}
	rpc.Command = rewrite(r, rpc.Command, rc.deliver)
	// 10. Mark a copy's answer.
	rpc = rc.markedIfCopy(rpc)
	// 11. Deliver, or refuse an overlapping append that would wait for a slow disk.
	rc.deliver(rpc)
}

// receiveHeartbeat lets handle answer a heartbeat outside of Raft's main goroutine, so that a follower
// answers even while its disk is slow. That is only for heartbeats that change nothing but the time of
// the last contact. The others take all steps of receive.
//
// Raft v1.7.3 would also handle those that raise the term (hashicorp/raft#695). Under a leader its next entry
// would then be of a term that another node leads, and a candidate could win a term in which nobody voted for it.
func (rc *receiver) receiveHeartbeat(rpc raft.RPC, handle func(raft.RPC)) {
	if rc.answerOwn(rpc) {
		return
	}
	heartbeat, ok := rpc.Command.(*raft.AppendEntriesRequest)
	answer := func() { rc.answerHeartbeat(rc.markedIfCopy(rpc), handle) }
	if !ok || !rc.node.HandleHeartbeat(heartbeat.Term, answer) {
		rc.receive(rpc)
	}
}

// answerProbe answers a message if it is a probe.
func (rc *receiver) answerProbe(rpc raft.RPC) (answered bool) {
	q, ok := rpc.Command.(*raft.RequestPreVoteRequest)
	if !ok || q.Term != 0 || rc.node.Identity == nil {
		return false
	}
	note, err := rc.node.Identity.AnswerProbe(raft.ServerID(q.ID), rc.router.DecodePeer(q.Addr), noteOf(q.RPCHeader))
	rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: rc.router.headerWith(note)}, err)
	return true
}

// answerOwn answers a message that this node has sent itself, because it has taken over the
// addressee's address. The library would step down as leader at its own heartbeat.
func (rc *receiver) answerOwn(rpc raft.RPC) (answered bool) {
	q, ok := rpc.Command.(raft.WithRPCHeader)
	if !ok || rc.node.ID == "" || string(q.GetRPCHeader().ID) != string(rc.node.ID) {
		return false
	}
	switch own := q.GetRPCHeader(); q.(type) {
	case *raft.AppendEntriesRequest:
		rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: own}, nil)
	case *raft.RequestPreVoteRequest:
		rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: own}, nil)
	default:
		refuse(rpc, ErrWrongNode)
	}
	return true
}

// admit passes a message on, unless it is about an election that this node or the sender must stay out of.
func (rc *receiver) admit(rpc raft.RPC) {
	next := rc.receiveAdmitted
	if rc.node.Raft == nil { // never in a node: see Node.Raft
		next = func(rpc raft.RPC) {
			rc.commits.note(rpc.Command, 0)
			rc.deliver(rc.markedIfCopy(rc.withIdleTimeout(rpc)))
		}
	}
	var candidate *raft.RPCHeader
	switch q := rpc.Command.(type) {
	case *raft.RequestPreVoteRequest:
		if rc.candidacy.awaitsVotes(rc.node.runningRaft()) {
			rpc.Respond(nil, errAwaitsVotes)
			return
		}
		candidate = &q.RPCHeader
	case *raft.RequestVoteRequest:
		candidate = &q.RPCHeader
	case *raft.TimeoutNowRequest:
	default:
		next(rpc)
		return
	}
	if err := rc.node.abstains(); err != nil {
		rpc.Respond(nil, err)
		return
	}
	if candidate == nil || rc.node.Identity == nil {
		next(rpc)
		return
	}
	rc.node.Identity.CheckCandidate(raft.ServerID(candidate.ID), rc.router.DecodePeer(candidate.Addr), func(err error) {
		if err != nil {
			rpc.Respond(nil, fmt.Errorf("the candidate is refused: %w", err))
			return
		}
		next(rpc)
	})
}

// refuse answers a message, which may be a snapshot, with an error.
func refuse(rpc raft.RPC, err error) {
	if rpc.Reader != nil {
		go skipSnapshot(rpc, raft.RPCResponse{Error: err})
		return
	}
	rpc.Respond(nil, err)
}

// deliver gives a message to Raft's main goroutine.
func (rc *receiver) deliver(rpc raft.RPC) {
	if isOverlapping(rpc.Command) {
		rc.deliverOverlapping(rpc)
		return
	}
	select {
	case rc.inbox <- rpc:
		rc.waited.Store(0)
		rc.order.noteDelivered(rpc.Command)
	case <-rc.closed:
	}
}

// deliverAndWait gives Raft a message and returns Raft's answer. It returns false if the transport is closed first.
func (rc *receiver) deliverAndWait(rpc raft.RPC) (raft.RPCResponse, bool) {
	answers := make(chan raft.RPCResponse, 1)
	rpc.RespChan = answers
	rc.deliver(rpc)
	select {
	case answer := <-answers:
		return answer, true
	case <-rc.closed:
		return raft.RPCResponse{}, false
	}
}
