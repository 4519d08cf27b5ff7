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
	router    *router       // builds headers and decodes addresses, and keeps the addresses of candidates
	candidacy *candidacy    // knows whether this node, as a candidate, is waiting for votes
	commits   leaderCommits // the commit indexes that leaders have announced, which give this node's lag
	order     reorderBuffer // holds overlapping appends that have arrived before their predecessor

	inbox            chan raft.RPC // read by Raft's main goroutine; unbuffered, so no message waits in it after its checks
	installSemaphore chan struct{} // held while Raft installs a snapshot
	overlapWaitNanos atomic.Int64  // how long consecutive overlapping appends have waited for Raft (overlaps.go)

	closed chan struct{}
	close  func()
}

func newReceiver(router *router, candidacy *candidacy, n Node) *receiver {
	closed := make(chan struct{})
	return &receiver{
		node:             n,
		router:           router,
		candidacy:        candidacy,
		order:            reorderBuffer{node: n},
		inbox:            make(chan raft.RPC),
		installSemaphore: make(chan struct{}, 1),
		closed:           closed,
		close:            sync.OnceFunc(func() { close(closed) }),
	}
}

// run is the receiving goroutine. It ends when the receiver is closed.
func (rc *receiver) run(network Network) {
	for {
		rpc, ok := rc.order.next(network.Consumer(), rc.closed) // a new message, or a held append whose turn has come
		if !ok {
			return
		}
		rc.receive(rpc)
	}
}

// receive takes a message through steps 1 to 6 below, and receiveAdmitted continues with steps 7 to 11. P9 depends on
// the order of the steps.
//
// Entries, snapshots and calls for an election take every step on the receiving goroutine. So no other leader's
// message can change the log between their checks and Raft's handler. Only messages that leave the log alone use
// other goroutines: a heartbeat runs on its connection's goroutine (receiveHeartbeat), and a vote request may change
// goroutines in step 6.
func (rc *receiver) receive(rpc raft.RPC) {
	// 1. Refuse impossible terms, before anything is learned from the message.
	if err := checkTermLimit(rpc.Command, rc.node.Now()); err != nil { // an absurdly high term
		refuse(rpc, err)
		return
	}
	if err := checkLogTerms(rpc.Command); err != nil { // entries whose terms don't fit the sender's term
		refuse(rpc, err)
		return
	}
	// 2. Record a candidate's address, which may be new, even if a later step refuses the candidate.
	rc.router.noteCandidate(rpc.Command)
	// 3. Answer a probe. A probe from a copy of this node has this node's id, so step 4 would swallow it.
	if rc.answerIfProbe(rpc) {
		return
	}
	// 4. Answer a message that this node has sent to itself.
	if rc.answerIfFromSelf(rpc) {
		return
	}
	// 5. Hold an append that has overtaken another. When its turn comes, it begins again at step 1.
	if rc.order.isEarly(rpc.Command) {
		rc.holdOrRefuse(rpc)
		return
	}
	// 6. Keep copies out of elections, and let this node's own election finish. Other messages go on to step 7.
	rc.admit(rpc)
}

// receiveAdmitted takes a message through the remaining steps.
func (rc *receiver) receiveAdmitted(rpc raft.RPC) {
	// 7. Record the leader's commit index, before rewrite in step 9 lowers it to the end of the append.
	rc.commits.note(rpc.Command, rc.node.currentTerm())
	// 8. Wait until no snapshot is being installed, because step 9 reads the applied index that results from it.
	r := rc.awaitRaft()
	if r == nil {
		return
	}
	// 9. Deliver a snapshot or a call for an election only if it is not outdated. In other requests, rewrite the parts
	// for which the library would wrongly refuse them.
	switch q := rpc.Command.(type) {
	case *raft.InstallSnapshotRequest:
		rc.deliverSnapshotIfNeeded(r, rpc, q)
		return
	case *raft.TimeoutNowRequest:
		rc.deliverTimeoutNowIfValid(r, rpc, q)
		return
	}
	rpc.Command = rewrite(r, rpc.Command, rc.deliver)
	// 10. If this node is a copy, mark its answer, so that the leader doesn't count it.
	rpc = rc.markedIfCopy(rpc)
	// 11. Deliver, or refuse an overlapping append that would wait for a slow disk.
	rc.deliver(rpc)
}

// receiveHeartbeat calls handle, Raft's heartbeat handler, outside of Raft's main goroutine, so that a follower answers
// even while its disk is slow. It does so only for heartbeats that change nothing but the time of the last contact.
// Other heartbeats take all steps of receive.
//
// Raft v1.8.0 would also use this shortcut for heartbeats that raise the term (hashicorp/raft#695). If this node were
// the leader, its next entry would then carry a term that another node leads. If it were a candidate, it could win a
// term in which nobody voted for it.
func (rc *receiver) receiveHeartbeat(rpc raft.RPC, handle func(raft.RPC)) {
	if rc.answerIfFromSelf(rpc) {
		return
	}
	heartbeat, ok := rpc.Command.(*raft.AppendEntriesRequest)
	answer := func() { rc.answerHeartbeat(rc.markedIfCopy(rpc), handle) }
	// HandleHeartbeat runs answer if the heartbeat may take the shortcut, and returns false if it may not.
	if !ok || !rc.node.HandleHeartbeat(heartbeat.Term, answer) {
		rc.receive(rpc)
	}
}

// answerIfProbe answers a message if it is a probe, that is, a pre-vote request of term 0. The node's Identity, which
// tells members from their copies, provides the note for the answer.
func (rc *receiver) answerIfProbe(rpc raft.RPC) (answered bool) {
	q, ok := rpc.Command.(*raft.RequestPreVoteRequest)
	if !ok || q.Term != 0 || rc.node.Identity == nil {
		return false
	}
	note, err := rc.node.Identity.AnswerProbe(raft.ServerID(q.ID), rc.router.DecodePeer(q.Addr), noteOf(q.RPCHeader))
	rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: rc.router.headerWith(note)}, err)
	return true
}

// answerIfFromSelf answers a message that this node has sent to itself. That happens if this node now has the former
// address of the member that it meant to reach. If the library got such a message, the leader would step down on
// receiving its own heartbeat. The answer is a refusal with this node's id, which shows the sending side that it has
// reached the wrong node.
func (rc *receiver) answerIfFromSelf(rpc raft.RPC) (answered bool) {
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

// admit passes a message on to receiveAdmitted, but first checks those that concern elections. It refuses:
//
//   - a pre-vote request, while this node waits for votes itself;
//   - any election message, if this node is a copy;
//   - a request for a vote or pre-vote, if Identity.CheckCandidate finds that the candidate is not the real member.
func (rc *receiver) admit(rpc raft.RPC) {
	next := rc.receiveAdmitted
	// A real node always has a Raft. Without one, skip steps 8 and 9, which need it.
	if rc.node.Raft == nil {
		next = func(rpc raft.RPC) {
			rc.commits.note(rpc.Command, 0) // 0 stands for this node's term, which is unknown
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
	case *raft.TimeoutNowRequest: // concerns an election, but has no candidate to check
	default:
		next(rpc)
		return
	}
	if err := rc.node.checkNotCopy(); err != nil {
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
		go discardSnapshot(rpc, raft.RPCResponse{Error: err})
		return
	}
	rpc.Respond(nil, err)
}

// deliver gives a message to Raft's main goroutine.
func (rc *receiver) deliver(rpc raft.RPC) {
	if isOverlapping(rpc.Command) {
		rc.deliverOverlapping(rpc) // refuses the append if Raft stays busy for too long
		return
	}
	select {
	case rc.inbox <- rpc:
		rc.overlapWaitNanos.Store(0) // this message ends a series of overlapping appends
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
