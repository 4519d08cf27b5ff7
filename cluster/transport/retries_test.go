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
			Now: time.Now, CommitLimit: func() uint64 { return 0 }, Leads: func(uint64, raft.ServerID) bool { return network.appends <= maxReportedFailures+1 },
		})
		defer transport.Close()
		send := func(prev uint64) {
			_ = transport.AppendEntries("", "", &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: prev}, new(raft.AppendEntriesResponse))
		}
		for range maxReportedFailures + 1 {
			time.AfterFunc(time.Second, func() { send(0) })
			send(1)
		}
		if network.appends != maxReportedFailures+1 {
			t.Errorf("%d appends were sent, want %d", network.appends, maxReportedFailures+1)
		}
	})
}

// heartbeatsAt sends heartbeats to n4 for four seconds.
func (n *scriptedNode) heartbeatsAt(to raft.ServerAddress) {
	for range 100 {
		n.transport.AppendEntries("n4", to, appendOf(2, 0, 0), new(raft.AppendEntriesResponse))
		time.Sleep(41 * time.Millisecond)
	}
}

// takeEntries returns the appends with entries that were sent since the last call.
func (n *scriptedNode) takeEntries() (appends []*raft.AppendEntriesRequest) {
	for _, m := range n.takeSent() {
		if q, ok := m.request.(*raft.AppendEntriesRequest); ok && len(q.Entries) > 0 {
			appends = append(appends, q)
		}
	}
	return appends
}

func TestP7_AnAppendThatTimesOutIsRepeatedWhileTheNodeAnswersHeartbeats(t *testing.T) {
	answers := func(n *scriptedNode) { go n.heartbeatsAt(NoAddress("n4")) }
	for name, c := range map[string]struct {
		took      time.Duration
		err       error
		meanwhile func(*scriptedNode)
		want      int
	}{
		"a slow flush":          {longAttempt, io.EOF, answers, maxAttemptsOnTimeout},
		"a slow success":        {longAttempt, nil, answers, 1},
		"a quick failure":       {longAttempt / 2, io.EOF, answers, 1},
		"no heartbeats":         {2 * longAttempt, io.EOF, func(*scriptedNode) {}, 1},
		"it has moved":          {longAttempt, io.EOF, func(n *scriptedNode) { go n.heartbeatsAt("new:1") }, 1},
		"the leader resigns":    {longAttempt, io.EOF, (*scriptedNode).resign, 1},
		"the leader is deposed": {longAttempt, io.EOF, (*scriptedNode).depose, 1},
	} {
		withLeader(t, func(t *testing.T, n *scriptedNode) {
			n.appendTo("n4", appendOf(2, 0, 0))
			onSend(n, func(_ raft.ServerID, q *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
				if len(q.Entries) == 0 {
					return nil
				}
				time.Sleep(c.took)
				return c.err
			})
			start(func() error { return errorOf(n.pipelineTo("n4", appendOf(2, 2, 2, 2))) })
			c.meanwhile(n)
			elapse(4 * time.Second)

			sent := n.takeEntries()
			expect(t, name, len(sent), c.want)
			for i, q := range sent {
				expect(t, name+": it overlaps", isOverlapping(q), i == 0)
			}
		})
	}
}

func TestRaftSeesOnlyTheFirstFailuresOfANodeThatAnswersHeartbeats(t *testing.T) {
	for name, c := range map[string]struct {
		end  func(*scriptedNode)
		want error
	}{
		"it recovers": {func(n *scriptedNode) { n.script.Store(nil) }, nil},
		"it moves": {func(n *scriptedNode) {
			n.transport.AppendEntries("n4", "new:1", appendOf(2, 0, 0), new(raft.AppendEntriesResponse))
		}, io.EOF},
		"the leader resigns":    {(*scriptedNode).resign, io.EOF},
		"the leader is deposed": {(*scriptedNode).depose, io.EOF},
	} {
		withLeader(t, func(t *testing.T, n *scriptedNode) {
			onSend(n, loseEntries)
			contact := func() {
				elapse(time.Millisecond)
				n.appendTo("n4", appendOf(2, 0, 0))
				elapse(pollEvery)
			}
			var result <-chan error
			for i := range maxReportedFailures + 1 {
				result = start(func() error { return errorOf(n.appendTo("n4", appendOf(2, 2, 2, 2))) })
				expect(t, "results before the next heartbeat", len(result), 0)
				contact()
				expect(t, "Raft sees the failure", len(result) == 1, i < maxReportedFailures)
			}
			elapse(retryPause) // another attempt fails

			c.end(n)
			elapse(pollEvery)
			if c.want == nil {
				contact()
				elapse(retryPause)
			}
			expect(t, name+": results", len(result), 1)
			n.resign()
			expect(t, name, <-result, c.want)
		})
	}
}
