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

// TCP still delivers a request after its sender has given up and gone on. hashicorp/raft v1.7.3
// takes a snapshot or a call for an election without asking whether it is still current.

// awaitRaft returns Raft once it has started and has finished the last snapshot. An append that
// was rewritten before that could put old entries, and their members, behind the snapshot.
// It returns nil if the transport is closed first.
func (rc *receiver) awaitRaft() *raft.Raft {
	for rc.node.Raft() == nil {
		select {
		case <-time.After(pollEvery):
		case <-rc.closed:
			return nil
		}
	}
	select {
	case rc.installing <- struct{}{}:
		<-rc.installing
		return rc.node.Raft()
	case <-rc.closed:
		return nil
	}
}

// passSnapshot gives Raft a snapshot only if this node lacks its last entry. Raft would put the
// state and the members back to the snapshot's, whatever has followed in the log.
func (rc *receiver) passSnapshot(r *raft.Raft, rpc raft.RPC, snapshot *raft.InstallSnapshotRequest) {
	// Ask Raft whether its log has the snapshot's last entry. appendAfter builds an empty append that succeeds only if
	// so, and skipApplied makes it succeed also if that entry has been applied. Raft answers the append after all
	// earlier messages. If this node is a candidate, the append also makes it follow the sender.
	compared, ok := rc.deliverAndWait(raft.RPC{Command: skipApplied(*appendAfter(snapshot), r.AppliedIndex())})
	if !ok {
		return
	}
	log, ok := compared.Response.(*raft.AppendEntriesResponse)
	if !ok {
		go skipSnapshot(rpc, compared)
		return
	}
	current := log.Term == snapshot.Term
	needed := !log.Success && r.AppliedIndex() < snapshot.LastLogIndex
	if !current || !needed {
		go skipSnapshot(rpc, raft.RPCResponse{Response: &raft.InstallSnapshotResponse{Term: log.Term, Success: current}})
		return
	}
	rpc = rc.withIdleTimeout(rpc)
	rc.installing <- struct{}{}
	go func() { // probes are answered meanwhile
		answer, ok := rc.deliverAndWait(rpc)
		<-rc.installing
		if ok {
			rpc.RespChan <- answer
		}
	}()
}

// skipSnapshot answers once the data has ended, because the connection's next message follows it.
func skipSnapshot(rpc raft.RPC, answer raft.RPCResponse) {
	_, _ = io.Copy(io.Discard, rpc.Reader) // after an error, nobody gets the answer
	rpc.RespChan <- answer
}

// passTimeoutNow gives Raft a call for an election, which carries no term, only if this node is a
// voter that follows the sender. A former leader's call would depose a working leader.
//
// A node that gets the call as a candidate takes entries without ending its election. It would
// count the votes of new members towards the majority of the old ones. Raft may become a
// candidate just after the check, so further entries wait until the term or the election is over.
func (rc *receiver) passTimeoutNow(r *raft.Raft, rpc raft.RPC, call *raft.TimeoutNowRequest) {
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
	await.Until(context.Background(), 2*r.ReloadableConfig().ElectionTimeout, func() bool {
		return r.CurrentTerm() > term || r.State() != raft.Candidate
	})
}
