package transport

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestTheAppendsBehindALostPacketShareAFlush(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		const flush = 10 * time.Millisecond
		n.log.flush.Store(int64(flush))
		announcement := overlapping(9)
		announcement.LeaderCommitIndex = 7
		answers := []<-chan raft.RPCResponse{n.hold(announcement)}
		for prev := uint64(20); prev >= 2; prev-- {
			answers = append(answers, n.send(overlapping(prev, 2)))
		}

		time.Sleep(2 * flush)

		for _, answer := range answers {
			n.wantSuccess(answer)
		}
		if last, commit := n.raft.LastIndex(), n.raft.CommitIndex(); last != 21 || commit != 7 {
			t.Errorf("the log ends at %d and is committed up to %d, want 21 and 7", last, commit)
		}
	})
}

func TestP9_OnlyAppendsOfOneLogAreJoined(t *testing.T) {
	first := raft.RPC{Command: appendOf(3, 4, 2, 3)}
	for name, c := range map[string]struct {
		second *raft.AppendEntriesRequest
		want   bool
	}{
		"the next":         {appendOf(3, 5, 3, 3), true},
		"after a gap":      {appendOf(3, 6, 3, 3), false},
		"of another log":   {appendOf(3, 5, 2, 3), false},
		"another leader's": {appendOf(4, 5, 3, 3), false},
	} {
		if got := continues(first, raft.RPC{Command: c.second}); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
