package transport

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/bubble"
)

// distantNode accepts every append.
type distantNode struct {
	announced
	roundTrip, flush time.Duration
	id, address      string
	term             uint64
}

func (n *distantNode) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, q *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
	time.Sleep(n.roundTrip + n.flush*time.Duration(len(q.Entries)))
	n.commit = q.LeaderCommitIndex
	*r = raft.AppendEntriesResponse{RPCHeader: raft.RPCHeader{ID: []byte(n.id), Addr: []byte(n.address)}, Term: max(1, n.term), Success: true}
	return nil
}

func entryAfter(index uint64) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{Term: 1, PrevLogEntry: index, PrevLogTerm: 1, LeaderCommitIndex: index, Entries: []*raft.Log{{Index: index + 1, Term: 1}}}
}

// leaderOf returns a transport that has measured the node, which has the log up to 8.
func leaderOf(t *testing.T, n *distantNode) *Transport {
	n.id = "f"
	tr := New(t.Context(), n, Node{Addr: "l:1", Now: time.Now, CommitLimit: func() uint64 { return 4 }, Leads: func(uint64, raft.ServerID) bool { return false }})
	t.Cleanup(func() { tr.Close() })
	for _, q := range []*raft.AppendEntriesRequest{{Term: 1}, entryAfter(7)} {
		if err := tr.AppendEntries("f", "f:1", q, new(raft.AppendEntriesResponse)); err != nil {
			t.Fatal(err)
		}
	}
	return tr
}

func TestOnlyDistantFollowersWithQuickDisksGetAPipeline(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		node distantNode
		want bool
	}{
		"another zone":        {distantNode{roundTrip: 2 * ms, flush: ms, address: orderingAnnouncement}, true},
		"the same rack":       {distantNode{roundTrip: ms / 5, flush: ms / 10, address: orderingAnnouncement}, false},
		"the disk dominates":  {distantNode{roundTrip: 2 * ms, flush: 5 * ms, address: orderingAnnouncement}, false},
		"far, and a slow one": {distantNode{roundTrip: 200 * ms, flush: 80 * ms, address: orderingAnnouncement}, false},
		"version 0.5.0":       {distantNode{roundTrip: 100 * ms, flush: ms, address: "f:1 overlap"}, false},
		"an older release":    {distantNode{roundTrip: 100 * ms, flush: ms}, false},
	} {
		bubble.Test(t, func(t *testing.T) {
			tr := leaderOf(t, &tt.node)
			p, err := tr.AppendEntriesPipeline("f", "f:1")
			if err == nil {
				defer p.Close()
			}
			if (err == nil) != tt.want {
				t.Errorf("%s: got %v", name, err)
			}
		})
	}
}

func TestP9_PipelinedAppendsPassEveryCheck(t *testing.T) {
	for name, tt := range map[string]struct {
		change func(*Transport, *distantNode)
		counts bool
	}{
		"nothing":        {func(*Transport, *distantNode) {}, true},
		"another node":   {func(_ *Transport, n *distantNode) { n.id = "other" }, false},
		"a copy":         {func(_ *Transport, n *distantNode) { n.address = "f:1 " + copyNote }, false},
		"an absurd term": {func(_ *Transport, n *distantNode) { n.term = 1 << 63 }, false},
		"a resignation":  {func(tr *Transport, _ *distantNode) { tr.Resign(1, 0) }, false},
	} {
		bubble.Test(t, func(t *testing.T) {
			node := &distantNode{roundTrip: 100 * time.Millisecond, address: orderingAnnouncement}
			tr := leaderOf(t, node)
			p, err := tr.AppendEntriesPipeline("f", "f:1")
			if err != nil {
				t.Fatal(err)
			}
			defer p.Close()
			tt.change(tr, node)
			if _, err := p.AppendEntries(entryAfter(8), new(raft.AppendEntriesResponse)); err != nil && !errors.Is(err, ErrResigned) {
				t.Fatal(err)
			}
			answer := new(raft.AppendEntriesResponse)
			select {
			case f := <-p.Consumer():
				answer = f.Response()
			case <-time.After(time.Minute):
			}
			if answer.Success != tt.counts || answer.Term > 1 || (tr.Matched("f", 1) == 9) != tt.counts {
				t.Errorf("%s: Raft got %+v, and the node is matched up to %d", name, answer, tr.Matched("f", 1))
			}
			p.Close() // waits for the append
			if node.commit != 4 {
				t.Errorf("%s: commit %d was announced, beyond the limit", name, node.commit)
			}
		})
	}
}

// pipelineTo sends an overlapping append as a pipeline would.
func (n *scriptedNode) pipelineTo(id raft.ServerID, q *raft.AppendEntriesRequest) (answer raft.AppendEntriesResponse, err error) {
	err = pipelineTarget{n.transport, id, NoAddress(id)}.Append(q, &answer, true)
	return answer, err
}

// measure lets the leader learn the distance and the disk of a node that orders appends.
func (n *scriptedNode) measure(id raft.ServerID, roundTrip, flush time.Duration) {
	onSend(n, func(_ raft.ServerID, q *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
		time.Sleep(roundTrip + flush*time.Duration(len(q.Entries)))
		r.Addr = []byte(orderingAnnouncement)
		return nil
	})
	n.appendTo(id, appendOf(2, 0, 0))
	for range 3 {
		n.appendTo(id, appendOf(2, 1, 1, 2))
	}
}

func TestAppendsAreSpacedForTheQuickestMajorityThatAnswers(t *testing.T) {
	withLeader(t, func(t *testing.T, n *scriptedNode) {
		expect(t, "with near followers", n.transport.AppendGap(), 0)
		n.measure("n2", 100*time.Millisecond, 30*time.Millisecond)
		slow := n.transport.AppendGap()
		n.measure("n3", 100*time.Millisecond, 0)
		quick := n.transport.AppendGap()
		if slow < 30*time.Millisecond || quick <= 0 || quick >= slow {
			t.Errorf("got %s with flushes of 30 ms, and %s without", slow, quick)
		}

		onSend(n, func(_ raft.ServerID, _ *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
			return io.EOF
		})
		n.appendTo("n3", appendOf(2, 0, 0))
		expect(t, "while n3 is silent", n.transport.AppendGap(), slow)
		n.measure("n3", 100*time.Millisecond, 0)
		expect(t, "when it is back", n.transport.AppendGap(), quick)
	})
}

func TestNoPipelineLeadsToAMembersFormerAddress(t *testing.T) {
	withLeader(t, func(t *testing.T, n *scriptedNode) {
		n.measure("n2", 100*time.Millisecond, 0)
		expect(t, "an append before the move", errorOf(n.pipelineTo("n2", appendOf(2, 2, 2))), nil)
		n.raft.AddVoter("n2", "new:1", 0, 0)
		synctest.Wait()
		expect(t, "an append", errorOf(n.pipelineTo("n2", appendOf(2, 2, 2))), errMoved)
		expect(t, "a new pipeline", errorOf(n.transport.AppendEntriesPipeline("n2", NoAddress("n2"))), raft.ErrPipelineReplicationNotSupported)
	})
}

func TestP9_APipelinedAppendAnnouncesThePresentCommitIndexOfItsOwnTerm(t *testing.T) {
	withLeader(t, func(t *testing.T, n *scriptedNode) {
		target := pipelineTarget{n.transport, "n4", "n4:1"}
		for read, want := range map[uint64]uint64{0: 0, 1: 2} {
			q := appendOf(2, 2, 2, 2)
			q.LeaderCommitIndex = read
			target.Append(q, new(raft.AppendEntriesResponse), false)
			sent := n.takeEntries()[0]
			expect(t, "the index", sent.LeaderCommitIndex, want)
			expect(t, "it overlaps", isOverlapping(sent), false)
		}

		// The leadership may end just after checkMaySend.
		refreshed := func(term uint64) uint64 {
			q := &raft.AppendEntriesRequest{Term: term, LeaderCommitIndex: 1}
			target.refreshCommit(q)
			return q.LeaderCommitIndex
		}
		expect(t, "of a former term", refreshed(1), 1)
		n.depose()
		expect(t, "as a follower", refreshed(3), 1)
	})
}

func TestTheAppendGapNeedsAMeasuredMajority(t *testing.T) {
	withNode(t, func(t *testing.T, n *scriptedNode) {
		expect(t, "at a follower", n.transport.AppendGap(), 0)
		n.lead()
		for _, id := range []raft.ServerID{"n4", "n5"} {
			expect(t, "adding a voter", n.raft.AddVoter(id, NoAddress(id), 0, 0).Error(), nil)
		}
		synctest.Wait()
		n.measure("n2", 100*time.Millisecond, 0)
		expect(t, "with two of five", n.transport.AppendGap(), 0)
		n.measure("n3", 100*time.Millisecond, 0)
		expect(t, "there is one with three", n.transport.AppendGap() > 0, true)
	})
}

func TestP7_APipelineEndsWhenTheFollowersDiskBecomesSlow(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		node := &distantNode{roundTrip: 100 * time.Millisecond, address: orderingAnnouncement}
		p, err := leaderOf(t, node).AppendEntriesPipeline("f", "f:1")
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		node.flush = 200 * time.Millisecond
		for index := uint64(8); index < 50; index++ {
			empty := appendOf(1, index+1, 1) // says nothing about the disk
			for _, q := range []*raft.AppendEntriesRequest{entryAfter(index), empty, empty} {
				go func() { <-p.Consumer() }()
				if _, err := p.AppendEntries(q, new(raft.AppendEntriesResponse)); err != nil {
					return
				}
				elapse(time.Second)
			}
		}
		t.Error("the pipeline goes on")
	})
}
