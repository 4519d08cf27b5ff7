package transport

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

// oneNode accepts everything at every address, under the id "n2".
type oneNode struct {
	announced
	dialled   raft.ServerAddress
	redialled []raft.ServerAddress
	extras    int
}

func (n *oneNode) AppendEntries(_ raft.ServerID, to raft.ServerAddress, _ *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
	n.dialled, r.ID, r.Success = to, []byte("n2"), true
	return nil
}

func (*oneNode) InstallSnapshot(_ raft.ServerID, _ raft.ServerAddress, _ *raft.InstallSnapshotRequest, r *raft.InstallSnapshotResponse, _ io.Reader) error {
	r.Success = true
	return nil
}

func (n *oneNode) redial(at raft.ServerAddress) { n.redialled = append(n.redialled, at) }

func (n *oneNode) sendExtraHeartbeat(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
	n.extras++
	return n.AppendEntries(id, to, q, r)
}

func TestP9_AnAnswerCountsOnlyForTheNodeThatGaveIt(t *testing.T) {
	r := newRouter(new(oneNode), Node{})
	for id, counts := range map[raft.ServerID]bool{"n2": true, "n3": false} {
		var appended raft.AppendEntriesResponse
		err := r.AppendEntries(id, "10.0.0.2:1", new(raft.AppendEntriesRequest), &appended)
		if appended.Success != counts || errors.Is(err, ErrWrongNode) == counts {
			t.Errorf("append for %s: %v, %v", id, appended.Success, err)
		}
		var installed raft.InstallSnapshotResponse
		err = r.InstallSnapshot(id, "10.0.0.2:1", new(raft.InstallSnapshotRequest), &installed, nil)
		if installed.Success != counts || errors.Is(err, ErrWrongNode) == counts {
			t.Errorf("snapshot for %s: %v, %v", id, installed.Success, err)
		}
	}
}

func TestAHostNameThatLedToTheWrongNodeIsLookedUpAgain(t *testing.T) {
	network := new(oneNode)
	r := newRouter(network, Node{})
	for _, id := range []raft.ServerID{"n2", "n3"} {
		_ = r.AppendEntries(id, raft.ServerAddress(id+".example:1"), new(raft.AppendEntriesRequest), new(raft.AppendEntriesResponse))
	}
	if want := []raft.ServerAddress{"n3.example:1"}; !slices.Equal(network.redialled, want) {
		t.Errorf("the connections to %q were closed, want %q", network.redialled, want)
	}
}

func TestEveryKindOfMessageFollowsARouteUntilItIsRemoved(t *testing.T) {
	withLeader(t, func(t *testing.T, n *scriptedNode) {
		for _, c := range []struct{ route, want raft.ServerAddress }{{"new:1", "new:1"}, {"", NoAddress("n2")}} {
			n.transport.SetRoute("n2", c.route)
			n.script.Store(nil)
			<-n.startRead()
			onSend(n, func(_ raft.ServerID, _ *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
				r.Success = false // so it needs the snapshot
				return nil
			})
			n.snapshotTo("n2")
			n.transport.RequestPreVote("n2", NoAddress("n2"), new(raft.RequestPreVoteRequest), new(raft.RequestPreVoteResponse))
			n.transport.RequestVote("n2", NoAddress("n2"), new(raft.RequestVoteRequest), new(raft.RequestVoteResponse))
			n.transport.TimeoutNow("n2", NoAddress("n2"), new(raft.TimeoutNowRequest), new(raft.TimeoutNowResponse))

			sent := slices.DeleteFunc(n.takeSent(), func(m outgoing) bool { return m.id != "n2" })
			expect(t, "messages", len(sent), 7)
			for _, m := range sent {
				expect(t, fmt.Sprintf("%T", m.request), m.to, c.want)
			}
		}
	})
}

func TestTheAddressesOfCandidatesAreBounded(t *testing.T) {
	withNode(t, func(t *testing.T, n *scriptedNode) {
		for i := range maxCandidateAddrs + 2 {
			n.send(preVoteOf(headerOf(raft.ServerID(fmt.Sprint("c", i)))))
		}
		_, heard := n.transport.Routes()
		expect(t, "addresses", len(heard), 2)
	})
}

func TestANodeAdvertisesItsHostName(t *testing.T) {
	_, network := raft.NewInmemTransport("127.0.0.1:1")
	expect(t, "the address", newRouter(network, Node{Addr: "n1.example:1"}).LocalAddr(), "n1.example:1")
}
