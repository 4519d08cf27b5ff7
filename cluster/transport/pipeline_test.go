package transport

import (
	"errors"
	"testing"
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
		"another zone":        {distantNode{roundTrip: 2 * ms, flush: ms, address: orderingAddress}, true},
		"the same rack":       {distantNode{roundTrip: ms / 5, flush: ms / 10, address: orderingAddress}, false},
		"the disk dominates":  {distantNode{roundTrip: 2 * ms, flush: 5 * ms, address: orderingAddress}, false},
		"far, and a slow one": {distantNode{roundTrip: 200 * ms, flush: 80 * ms, address: orderingAddress}, false},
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
			node := &distantNode{roundTrip: 100 * time.Millisecond, address: orderingAddress}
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
