package transport

import (
	"errors"
	"io"
	"testing"

	"github.com/hashicorp/raft"
)

// oneNode accepts everything at every address, under the id "n2".
type oneNode struct {
	announced
	dialled raft.ServerAddress
	closed  int
}

func (n *oneNode) AppendEntries(_ raft.ServerID, to raft.ServerAddress, _ *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
	n.dialled, r.ID, r.Success = to, []byte("n2"), true
	return nil
}

func (*oneNode) InstallSnapshot(_ raft.ServerID, _ raft.ServerAddress, _ *raft.InstallSnapshotRequest, r *raft.InstallSnapshotResponse, _ io.Reader) error {
	r.Success = true
	return nil
}

func (n *oneNode) CloseStreams() { n.closed++ }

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
	for address, want := range map[raft.ServerAddress]int{"10.0.0.3:1": 0, "n3.example:1": 1} {
		network := new(oneNode)
		r := newRouter(network, Node{})
		if err := r.AppendEntries("n3", address, new(raft.AppendEntriesRequest), new(raft.AppendEntriesResponse)); err == nil || network.closed != want {
			t.Errorf("%s: %v, and connections were closed %d times, want %d", address, err, network.closed, want)
		}
	}
}
