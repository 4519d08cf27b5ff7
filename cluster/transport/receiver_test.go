package transport

import (
	"io"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/bubble"
)

// preVoteOf and voteOf return requests for term 3, from a candidate with a longer log.
func preVoteOf(from raft.RPCHeader) *raft.RequestPreVoteRequest {
	return &raft.RequestPreVoteRequest{RPCHeader: from, Term: 3, LastLogIndex: 99, LastLogTerm: 2}
}

func voteOf(from raft.RPCHeader) *raft.RequestVoteRequest {
	return &raft.RequestVoteRequest{RPCHeader: from, Term: 3, LastLogIndex: 99, LastLogTerm: 2}
}

func headerAt(id raft.ServerID, address string) raft.RPCHeader {
	header := headerOf(id)
	header.Addr = []byte(address)
	return header
}

func (n *scriptedNode) grants(request any) bool {
	switch answer := (<-n.send(request)).Response.(type) {
	case *raft.RequestVoteResponse:
		return answer.Granted
	case *raft.RequestPreVoteResponse:
		return answer.Granted
	}
	return false
}

func TestALeaderAnswersItsOwnMessagesAndGoesOnLeading(t *testing.T) {
	own := headerOf("n1")
	for name, c := range map[string]struct {
		message any
		want    error
	}{
		"a heartbeat": {&raft.AppendEntriesRequest{RPCHeader: own, Term: 2}, nil},
		"an append":   {&raft.AppendEntriesRequest{RPCHeader: own, Term: 2, PrevLogEntry: 2, PrevLogTerm: 2}, nil},
		"a pre-vote":  {preVoteOf(own), nil},
		"a vote":      {voteOf(own), ErrWrongNode},
	} {
		withLeader(t, func(t *testing.T, n *scriptedNode) {
			expect(t, name, (<-n.send(c.message)).Error, c.want)
			expect(t, "the state after "+name, n.raft.State(), raft.Leader)
			_, heard := n.transport.Routes()
			expect(t, "candidates after "+name, len(heard), 0)
		})
	}
}

func TestAFollowerDoesNotFollowItsOwnLateHeartbeat(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		n.wantRefusal(n.send(&raft.AppendEntriesRequest{RPCHeader: headerOf("n1"), Term: 2}))
	})
}

func TestP9_OnlyHeartbeatsOfTheCurrentTermBypassAFlush(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		n.log.flush.Store(int64(time.Second))
		n.send(appendOf(2, 2, 2, 2))

		n.wantSuccess(n.send(appendOf(2, 0, 0)))
		newer := n.hold(appendOf(3, 0, 0))
		elapse(time.Second)
		n.wantSuccess(newer)
	})
}

func TestAMessageWaitsUntilRaftHasStarted(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		n.running.Store(nil)
		first := n.hold(overlapping(2, 2))
		n.running.Store(n.raft)
		elapse(pollEvery)
		n.wantSuccess(first)

		n.running.Store(nil)
		last := n.hold(overlapping(3, 2))
		n.transport.Close()
		elapse(pollEvery)
		expect(t, "answers after a start that has failed", len(last), 0)
	})
}

func TestATransportWorksWithoutTheOptionalPartsOfItsNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, inner := raft.NewInmemTransport("a:1")
		n := &scriptedNode{t: t, scriptedNetwork: &scriptedNetwork{Network: inner, inbox: make(chan raft.RPC)}}
		transport := New(t.Context(), n.scriptedNetwork, Node{Now: time.Now})
		defer transport.Close()
		for _, message := range []any{new(raft.RequestPreVoteRequest), snapshotOf(2, 9, 2)} {
			n.send(message)
			rpc := <-transport.Consumer()
			expect(t, "the message", rpc.Command, message)
			if rpc.Reader != nil {
				expect(t, "reading the snapshot", errorOf(io.ReadAll(rpc.Reader)), nil)
			}
		}
		onSend(n, func(raft.ServerID, *raft.RequestVoteRequest, *raft.RequestVoteResponse) error { return io.EOF })
		expect(t, "a vote", transport.RequestVote("n2", "", new(raft.RequestVoteRequest), new(raft.RequestVoteResponse)), io.EOF)
		expect(t, "a read", transport.ConfirmLeader(t.Context(), 2), raft.ErrLeadershipLost)
		expect(t, "the gap", transport.AppendGap(), 0)
	})
}
