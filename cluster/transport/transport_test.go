package transport

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// announced is a network that notes which commit a message announces.
type announced struct {
	Network
	commit uint64
}

func (a *announced) Consumer() <-chan raft.RPC { return nil }
func (a *announced) Close() error              { return nil }

func (a *announced) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, args *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
	a.commit = args.LeaderCommitIndex
	return nil
}

func TestP9_FollowersAreToldOfNoCommitBeforeTheLeadersOwnWrite(t *testing.T) {
	for limit, want := range map[uint64]uint64{4: 4, 7: 7, 9: 7, 0: 0} {
		network := new(announced)
		transport := New(t.Context(), network, Node{Now: time.Now, CommitLimit: func() uint64 { return limit }})
		defer transport.Close()
		args := &raft.AppendEntriesRequest{LeaderCommitIndex: 7}
		if err := transport.AppendEntries("", "", args, new(raft.AppendEntriesResponse)); err != nil {
			t.Fatal(err)
		}
		if network.commit != want || args.LeaderCommitIndex != 7 {
			t.Errorf("of 7, with %d written, %d is announced (and Raft's own is %d)", limit, network.commit, args.LeaderCommitIndex)
		}
	}
}

func TestP9_ALargeAppendIsSentInPartsUpToTheFirstFailure(t *testing.T) {
	q := appendOf(2, 2, 1, 2, 2, 2, 2)
	q.Entries[0].Data = make([]byte, maxMessageBytes+1)
	for _, entry := range q.Entries[1:] {
		entry.Data = q.Entries[0].Data[:maxMessageBytes/2]
	}
	for name, c := range map[string]struct {
		answer raft.AppendEntriesResponse
		want   string
	}{
		"accepted":         {raft.AppendEntriesResponse{Term: 2, Success: true}, "1 after 2/1, 2 after 3/2, 1 after 5/2"},
		"refused":          {raft.AppendEntriesResponse{Term: 2}, "1 after 2/1"},
		"an absurd answer": {raft.AppendEntriesResponse{Term: math.MaxUint64, Success: true}, "1 after 2/1"},
	} {
		withLeader(t, func(t *testing.T, n *scriptedNode) {
			n.answerAppends(c.answer)
			for _, send := range []func(raft.ServerID, *raft.AppendEntriesRequest) (raft.AppendEntriesResponse, error){n.appendTo, n.pipelineTo} {
				go send("n4", q)
				elapse(time.Second)
				var parts []string
				for _, part := range n.takeEntries() {
					parts = append(parts, fmt.Sprintf("%d after %d/%d", len(part.Entries), part.PrevLogEntry, part.PrevLogTerm))
				}
				expect(t, name, strings.Join(parts, ", "), c.want)
			}
		})
	}
}

func TestTheFirstAppendToAnEmptyNodeIsNoHeartbeat(t *testing.T) {
	for _, q := range []*raft.AppendEntriesRequest{appendOf(2, 0, 0, 1), {Term: 2, LeaderCommitIndex: 2}} {
		withLeader(t, func(t *testing.T, n *scriptedNode) {
			n.appendTo("n4", q)
			expect(t, "Replicates", n.transport.Replicates("n4", 0), true)
		})
	}
}
