package transport

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

// This file keeps late messages from doing harm. TCP still delivers a request after its sender has timed out and moved
// on. hashicorp/raft v1.8.0 acts on a snapshot or a call for an election without checking whether it is outdated.

// awaitRaft waits until Raft has started and is not installing a snapshot, and returns it. It returns nil if the
// transport is closed first.
//
// The caller goes on to cut the already applied entries out of an append (skipApplied). During an installation, the
// applied index is outdated. The append could then put old entries, and the old member lists in them, into the log
// after the snapshot.
func (rc *receiver) awaitRaft() *raft.Raft {
	for rc.node.Raft() == nil {
		select {
		case <-time.After(pollEvery):
		case <-rc.closed:
			return nil
		}
	}
	select {
	case rc.installSemaphore <- struct{}{}: // taking the semaphore is only a way to wait
		<-rc.installSemaphore
		return rc.node.Raft()
	case <-rc.closed:
		return nil
	}
}

// deliverSnapshotIfNeeded gives Raft a snapshot only if this node lacks the snapshot's last entry. Otherwise Raft would
// roll the state and the members back to the snapshot's, whatever has followed in the log.
func (rc *receiver) deliverSnapshotIfNeeded(r *raft.Raft, rpc raft.RPC, snapshot *raft.InstallSnapshotRequest) {
	// Ask Raft whether its log has the snapshot's last entry. The empty append succeeds only if so, and skipApplied
	// makes it succeed also if that entry has been applied. Raft answers the append after all earlier messages. If this
	// node is a candidate, the append also makes it follow the sender.
	logAnswer, ok := rc.deliverAndWait(raft.RPC{Command: skipApplied(*emptyAppendAfter(snapshot), r.AppliedIndex())})
	if !ok { // the transport is closed
		return
	}
	logCheck, ok := logAnswer.Response.(*raft.AppendEntriesResponse)
	if !ok { // Raft has answered with an error, which is passed on
		go discardSnapshot(rpc, logAnswer)
		return
	}
	fromCurrentLeader := logCheck.Term == snapshot.Term
	needed := !logCheck.Success && r.AppliedIndex() < snapshot.LastLogIndex
	if !fromCurrentLeader || !needed {
		// The current leader is told of a success, because this node has the entries. A former leader is refused.
		go discardSnapshot(rpc, raft.RPCResponse{Response: &raft.InstallSnapshotResponse{Term: logCheck.Term, Success: fromCurrentLeader}})
		return
	}
	rpc = rc.withIdleTimeout(rpc) // reading the snapshot fails if its sender stops sending
	rc.installSemaphore <- struct{}{}
	go func() { // so that the receiving goroutine can answer probes during the installation
		answer, ok := rc.deliverAndWait(rpc)
		<-rc.installSemaphore
		if ok {
			rpc.RespChan <- answer
		}
	}()
}

// discardSnapshot discards a snapshot's data, and then sends the answer. The data must be read first, because the
// connection's next message follows it.
func discardSnapshot(rpc raft.RPC, answer raft.RPCResponse) {
	_, _ = io.Copy(io.Discard, rpc.Reader) // after a read error, the sender won't get the answer anyway
	rpc.RespChan <- answer
}

// deliverTimeoutNowIfValid gives Raft a call for an election only if this node is a voter that follows the sender. The
// call carries no term, so a former leader's call would otherwise depose a working leader.
func (rc *receiver) deliverTimeoutNowIfValid(r *raft.Raft, rpc raft.RPC, call *raft.TimeoutNowRequest) {
	_, leader := r.LeaderWithID()
	isVoter := slices.ContainsFunc(r.GetConfiguration().Configuration().Servers, func(s raft.Server) bool {
		return s.ID == rc.node.ID && s.Suffrage == raft.Voter
	})
	if !isVoter || r.State() != raft.Follower || string(leader) != string(call.ID) {
		rpc.Respond(nil, raft.ErrLeadershipLost)
		return
	}
	if rc.node.RefusesHandOver != nil && rc.node.RefusesHandOver() {
		rpc.Respond(nil, errors.New("this node must not lead"))
		return
	}
	term := r.CurrentTerm()
	answer, ok := rc.deliverAndWait(rpc)
	if !ok {
		return
	}
	rpc.RespChan <- answer
	// Raft may have become a candidate between the check above and its handling of the call. It would then accept
	// entries without ending its election. If those entries add members, it would count their votes towards a majority
	// of the old members. So block the receiving goroutine, and with it further entries, until the term has changed or
	// the election is over, but for at most two election timeouts.
	await.Until(context.Background(), 2*r.ReloadableConfig().ElectionTimeout, func() bool {
		return r.CurrentTerm() > term || r.State() != raft.Candidate
	})
}
