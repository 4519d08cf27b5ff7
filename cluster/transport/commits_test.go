package transport

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

func TestP9_MessagesThatWaitedForAPausedNodeHideNoLag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pause = 7 * time.Second
		var c leaderCommits
		lagAfter := func(term, commit uint64) time.Duration {
			c.note(&raft.AppendEntriesRequest{Term: term, PrevLogEntry: commit, PrevLogTerm: term, LeaderCommitIndex: commit}, 2)
			return time.Since(c.advance(c.latestApplied(func(uint64) bool { return true })))
		}
		lagAfter(2, 10)

		time.Sleep(pause)

		if got := lagAfter(2, 10); got != pause {
			t.Errorf("after the old leader's message: a lag of %s, want %s", got, pause)
		}
		if got := lagAfter(3, 11); got != pause {
			t.Errorf("after a new leader's first message: a lag of %s, want %s", got, pause)
		}
		if got := lagAfter(3, 20); got != 0 {
			t.Errorf("after a message that follows its answer: a lag of %s", got)
		}
	})
}
