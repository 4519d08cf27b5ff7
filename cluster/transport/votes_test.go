package transport

import (
	"io"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// wipedNode grants every vote, under the id "new".
type wipedNode struct{ announced }

func (*wipedNode) RequestVote(_ raft.ServerID, _ raft.ServerAddress, _ *raft.RequestVoteRequest, r *raft.RequestVoteResponse) error {
	r.ID, r.Granted = []byte("new"), true
	return nil
}

func (*wipedNode) RequestPreVote(_ raft.ServerID, _ raft.ServerAddress, _ *raft.RequestPreVoteRequest, r *raft.RequestPreVoteResponse) error {
	r.ID, r.Granted = []byte("new"), true
	return nil
}

func TestP9_AWipedNodeDoesNotVoteForItsFormerSelf(t *testing.T) {
	transport := New(t.Context(), new(wipedNode), Node{Now: time.Now})
	defer transport.Close()
	for id, want := range map[raft.ServerID]bool{"new": true, "former": false} {
		var vote raft.RequestVoteResponse
		if err := transport.RequestVote(id, "", &raft.RequestVoteRequest{Term: 1}, &vote); err != nil || vote.Granted != want {
			t.Errorf("the vote of %s: %v, %v", id, vote.Granted, err)
		}
		var preVote raft.RequestPreVoteResponse
		if err := transport.RequestPreVote(id, "", &raft.RequestPreVoteRequest{Term: 1}, &preVote); err != nil || preVote.Granted != want {
			t.Errorf("the pre-vote of %s: %v, %v", id, preVote.Granted, err)
		}
	}
}

func TestP9_ARefusedOrBrokenAnswerIsNoVote(t *testing.T) {
	for granted, err := range map[bool]error{false: nil, true: io.EOF} {
		withNode(t, func(t *testing.T, n *scriptedNode) {
			var vote raft.RequestVoteResponse
			var preVote raft.RequestPreVoteResponse
			n.script.Store(new(func(outgoing) error {
				vote.Granted = granted
				return err
			}))
			n.transport.RequestVote("n2", "", new(raft.RequestVoteRequest), &vote)
			expect(t, "the vote", vote.Granted, false)

			n.script.Store(new(func(outgoing) error {
				preVote.Granted = granted
				return err
			}))
			n.transport.RequestPreVote("n2", "", new(raft.RequestPreVoteRequest), &preVote)
			expect(t, "the pre-vote", preVote.Granted, false)
		})
	}
}

func TestP7_AVoteRequestIsRepeatedWhileItsElectionLasts(t *testing.T) {
	const attempt = 10 * time.Second
	for name, c := range map[string]struct {
		candidate bool
		term      uint64
		err       error
		want      int
	}{
		"no answer":          {true, 2, io.EOF, 12}, // two election timeouts
		"an answer":          {true, 2, nil, 1},
		"of an earlier term": {true, 1, io.EOF, 1},
		"of a follower":      {false, 2, io.EOF, 1},
	} {
		withFollower(t, func(t *testing.T, n *scriptedNode) {
			if c.candidate {
				n.standInVain()
			}
			onSend(n, func(raft.ServerID, *raft.RequestVoteRequest, *raft.RequestVoteResponse) error {
				time.Sleep(attempt)
				return c.err
			})
			go n.transport.RequestVote("n4", "", &raft.RequestVoteRequest{Term: c.term}, new(raft.RequestVoteResponse))
			elapse(20 * attempt)
			expect(t, name, len(slices.DeleteFunc(n.takeSent(), func(m outgoing) bool { return m.id != "n4" })), c.want)
		})
	}
}

func TestANodeStandsAgainAfterAbstaining(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		stand := func() error {
			return n.transport.RequestPreVote("n2", "", preVoteOf(headerOf("n1")), new(raft.RequestPreVoteResponse))
		}
		n.transport.Resign(2, time.Second)
		expect(t, "after resigning", stand(), ErrResigned)
		elapse(time.Second)
		expect(t, "a second later", stand(), nil)
	})
}
