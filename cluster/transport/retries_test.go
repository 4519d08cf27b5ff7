package transport

import (
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/bubble"
)

// heartbeatsOnly reads snapshots, answers heartbeats, and fails appends.
type heartbeatsOnly struct {
	announced
	appends int
}

func (n *heartbeatsOnly) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, q *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
	if q.PrevLogEntry == 0 {
		return nil
	}
	n.appends++
	return io.EOF
}

func (*heartbeatsOnly) InstallSnapshot(_ raft.ServerID, _ raft.ServerAddress, _ *raft.InstallSnapshotRequest, _ *raft.InstallSnapshotResponse, data io.Reader) error {
	_, err := io.ReadAll(data)
	return err
}

func TestAFormerLeaderStopsSendingItsSnapshot(t *testing.T) {
	transport := New(t.Context(), new(heartbeatsOnly), Node{Now: time.Now, CommitLimit: func() uint64 { return 0 }, Leads: func(uint64, raft.ServerID) bool { return false }})
	defer transport.Close()
	err := transport.InstallSnapshot("", "", &raft.InstallSnapshotRequest{Term: 1}, new(raft.InstallSnapshotResponse), strings.NewReader("data"))
	if !errors.Is(err, raft.ErrLeadershipLost) {
		t.Errorf("got %v", err)
	}
}

func TestAnOldAppendIsNotResentToANodeThatWasAway(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		network := new(heartbeatsOnly)
		transport := New(t.Context(), network, Node{
			Now: time.Now, CommitLimit: func() uint64 { return 0 }, Leads: func(uint64, raft.ServerID) bool { return network.appends <= reportedFailures+1 },
		})
		defer transport.Close()
		send := func(prev uint64) {
			_ = transport.AppendEntries("", "", &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: prev}, new(raft.AppendEntriesResponse))
		}
		for range reportedFailures + 1 {
			time.AfterFunc(time.Second, func() { send(0) })
			send(1)
		}
		if network.appends != reportedFailures+1 {
			t.Errorf("%d appends were sent, want %d", network.appends, reportedFailures+1)
		}
	})
}
