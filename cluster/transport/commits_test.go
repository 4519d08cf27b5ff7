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

// Message i arrives in second i, counted from 0. Entry 10 is the first of term 2, and the node has applied 20.
func TestP9_WhichAnnouncementsShowThatAFollowerIsCurrent(t *testing.T) {
	commit := func(index uint64, q *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
		q.LeaderCommitIndex = index
		return q
	}
	type appends = []*raft.AppendEntriesRequest
	for name, c := range map[string]struct {
		then    appends
		current time.Duration
		latest  uint64
	}{
		"the same index":                {appends{commit(11, appendOf(2, 11, 2))}, time.Second, 11},
		"an index before the append":    {appends{commit(12, appendOf(2, 15, 2, 2))}, time.Second, 12},
		"a retry of entries":            {appends{commit(11, appendOf(2, 11, 2, 2))}, 0, 11},
		"a lower index":                 {appends{commit(10, appendOf(2, 11, 2))}, 0, 11},
		"an index that is not applied":  {appends{commit(21, appendOf(2, 21, 2))}, 0, 21},
		"a former leader":               {appends{commit(12, appendOf(1, 12, 1))}, 0, 11},
		"after an append without index": {appends{appendOf(2, 11, 2, 2), commit(12, appendOf(2, 12, 2))}, time.Second, 12},
		"a leader's first message":      {appends{commit(12, appendOf(3, 12, 3))}, 0, 12},
		"a leader without an entry":     {appends{commit(12, appendOf(3, 12, 2)), commit(13, appendOf(3, 12, 2, 2))}, 0, 13},
		"a leader without a commit":     {appends{commit(12, appendOf(3, 12, 2, 3)), commit(12, appendOf(3, 13, 3))}, 0, 12},
		"a leader with a commit":        {appends{commit(12, appendOf(3, 12, 2)), commit(13, appendOf(3, 12, 2, 3))}, 2 * time.Second, 13},
	} {
		withFollower(t, func(t *testing.T, n *scriptedNode) {
			began := time.Now()
			for _, q := range append(appends{commit(10, appendOf(2, 10, 2)), commit(11, appendOf(2, 11, 2))}, c.then...) {
				n.send(q)
				elapse(time.Second)
			}
			for range 2 {
				current := n.transport.CurrentAt(0, func(index uint64) bool { return index <= 20 })
				expect(t, name, current.Sub(began), c.current)
			}
			first, latest := n.transport.LeaderCommits()
			expect(t, name+": the first and latest index", [2]uint64{first, latest}, [2]uint64{10, c.latest})
		})
	}
}

func TestAnnouncementsAreBounded(t *testing.T) {
	var c leaderCommits
	for i := range uint64(4 * maxAnnouncements) {
		index := 1 + i/2
		c.note(&raft.AppendEntriesRequest{Term: 2, PrevLogEntry: 1, PrevLogTerm: 2, LeaderCommitIndex: index}, 2)
		expect(t, "kept", len(c.unapplied), min(int(index), maxAnnouncements))
	}
	c.advance(time.Now())
	expect(t, "kept once all are applied", len(c.unapplied), 0)
}
