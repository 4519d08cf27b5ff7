package transport

import (
	"testing"

	"github.com/hashicorp/raft"
)

func TestP7_QueuedAppendsShareTheirPatienceUntilTheQueueEnds(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		n.log.flush.Store(int64(maxOverlapWait * 3 / 4))
		for _, first := range []*raft.AppendEntriesRequest{overlapping(2, 2), overlapping(4, 2), appendOf(2, 6, 2, 2)} {
			n.send(first)
			second := n.send(overlapping(first.PrevLogEntry+1, 2))
			third := n.send(overlapping(first.PrevLogEntry+2, 2))
			elapse(2 * maxOverlapWait)
			n.wantSuccess(second)
			n.wantRefusal(third)
		}
	})
}
