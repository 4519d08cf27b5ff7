package transport

import (
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// leaderCommits records the commit indexes that leaders announce. Raft caps a follower's commit
// index at the end of its own log, so that does not show how far behind the follower is.
type leaderCommits struct{ first, latest atomic.Uint64 }

func (c *leaderCommits) note(message any) {
	if a, ok := message.(*raft.AppendEntriesRequest); ok && a.LeaderCommitIndex > 0 {
		c.first.CompareAndSwap(0, a.LeaderCommitIndex)
		c.latest.Store(a.LeaderCommitIndex)
	}
}

// LeaderCommits returns the first and the latest commit index that a leader has announced since
// this node started, or zeros. The first is never above the latest.
func (t *Transport) LeaderCommits() (first, latest uint64) {
	latest = t.commits.latest.Load()
	return min(t.commits.first.Load(), latest), latest
}
