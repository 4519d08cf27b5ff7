package transport

import "testing"

// The new leader has committed other entries at 3 and 4, and its first message ends before them.
func TestP9_AnAppendCommitsNothingBeyondItsOwnEntries(t *testing.T) {
	withNode(t, func(t *testing.T, n *scriptedNode) {
		n.wantSuccess(n.send(appendOf(2, 1, 1, 2, 2, 2)))
		short := appendOf(3, 1, 1, 2)
		short.LeaderCommitIndex = 4

		n.wantSuccess(n.send(short))

		if got := n.raft.CommitIndex(); got != 2 {
			t.Errorf("the log is committed up to %d, want 2", got)
		}
		if _, got := n.transport.LeaderCommits(); got != 4 {
			t.Errorf("the leader's commit index is noted as %d, want 4", got)
		}
	})
}
