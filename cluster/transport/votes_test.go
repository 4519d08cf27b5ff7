package transport

import (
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
