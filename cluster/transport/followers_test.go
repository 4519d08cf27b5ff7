package transport

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestWhatALeaderLearnsFromAnAnswer(t *testing.T) {
	type record struct {
		matched                  uint64
		receives, upToDate, full bool
	}
	for name, c := range map[string]struct {
		entries []uint64
		commit  uint64
		answer  raft.AppendEntriesResponse
		want    record
	}{
		"stored":                     {[]uint64{2}, 2, raft.AppendEntriesResponse{Term: 2, Success: true}, record{matched: 3, receives: true, upToDate: true}},
		"far behind":                 {nil, 3 + CaughtUp, raft.AppendEntriesResponse{Term: 2, Success: true}, record{matched: 2, receives: true}},
		"no commit index":            {nil, 0, raft.AppendEntriesResponse{Term: 2, Success: true}, record{matched: 2, receives: true}},
		"a full disk":                {[]uint64{2}, 2, raft.AppendEntriesResponse{Term: 2}, record{receives: true, full: true}},
		"another log":                {[]uint64{2}, 2, raft.AppendEntriesResponse{Term: 2, NoRetryBackoff: true}, record{receives: true}},
		"a later term":               {[]uint64{2}, 2, raft.AppendEntriesResponse{Term: 3}, record{receives: true}},
		"an empty append is refused": {nil, 2, raft.AppendEntriesResponse{Term: 2}, record{}},
	} {
		withLeader(t, func(t *testing.T, n *scriptedNode) {
			n.answerAppends(c.answer)
			q := appendOf(2, 2, 2, c.entries...)
			q.LeaderCommitIndex = c.commit
			began := time.Now()
			answer, _ := n.appendTo("n4", q)

			tr := n.transport
			expect(t, name, record{tr.Matched("n4", 2), tr.Receives("n4", time.Second), tr.IsUpToDate("n4", time.Second), tr.IsFull("n4", time.Second)}, c.want)
			expect(t, name+": a pause replaces Raft's backoff", answer.NoRetryBackoff && time.Since(began) == retryPause, c.want.full)
		})
	}
}

func (n *scriptedNode) answerAppends(answer raft.AppendEntriesResponse) {
	onSend(n, func(id raft.ServerID, _ *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
		*r = answer
		r.ID = []byte(id)
		return nil
	})
}

func TestAnAnswerOfALaterTermVoidsWhatFollowersHaveAcknowledged(t *testing.T) {
	for _, q := range []*raft.AppendEntriesRequest{appendOf(2, 0, 0), appendOf(2, 2, 2)} {
		withLeader(t, func(t *testing.T, n *scriptedNode) {
			matched := func() [2]uint64 { return [2]uint64{n.transport.Matched("n2", 2), n.transport.Matched("n2", 3)} }
			expect(t, "in terms 2 and 3", matched(), [2]uint64{2, 0})

			n.answerAppends(raft.AppendEntriesResponse{Term: 3})
			n.appendTo("n3", q)
			n.script.Store(nil)
			n.appendTo("n2", appendOf(2, 2, 2))

			expect(t, "afterwards", matched(), [2]uint64{})
		})
	}
}

func TestTheTimeOfAnAppendIncludesItsRetriesButNoIdleTime(t *testing.T) {
	withLeader(t, func(t *testing.T, n *scriptedNode) {
		for range 3 {
			n.answerAppends(raft.AppendEntriesResponse{Term: 2})
			n.appendTo("n4", appendOf(2, 2, 2))
			elapse(time.Second)
			n.appendTo("n4", appendOf(2, 2, 2, 2))
			n.script.Store(nil)
			n.appendTo("n4", appendOf(2, 2, 2, 2))
			n.appendTo("n4", appendOf(2, 3, 2))
		}
		took, _ := n.transport.AppendTime("n4")
		expect(t, "the time", took, retryPause)
	})
}
