package transport

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// A voter is how n2 or n3 treats the candidate n1.
type voter struct {
	preVote bool
	vote    voteAnswer
}

type voteAnswer int

const (
	voteIsRefused voteAnswer = iota
	voteIsSlow
	voterIsDown
)

// startElection returns once the node has asked for votes in term 2. It gets no pre-vote for a later term.
func (n *scriptedNode) startElection(voters map[raft.ServerID]voter) {
	n.script.Store(new(func(m outgoing) error {
		v := voters[m.id]
		switch answer := m.answer.(type) {
		case *raft.RequestPreVoteResponse:
			answer.Granted = v.preVote && answer.Term == 2
		case *raft.RequestVoteResponse:
			answer.Granted = false
			if v.vote == voteIsSlow {
				time.Sleep(10 * time.Minute)
			}
			if v.vote == voterIsDown {
				return io.EOF
			}
		}
		return nil
	}))
	for n.raft.CurrentTerm() < 2 {
		elapse(time.Second)
	}
	synctest.Wait()
}

func (n *scriptedNode) refusesPreVotes() bool {
	answer := <-n.send(preVoteOf(headerOf("n3")))
	return errors.Is(answer.Error, errAwaitsVotes)
}

func TestP8_ACandidateRefusesPreVotesOnlyWhileItWaitsForAVote(t *testing.T) {
	for name, tt := range map[string]struct {
		n2, n3  voter
		refuses bool
	}{
		"a slow voter":                         {voter{true, voteIsSlow}, voter{false, voterIsDown}, true},
		"a split vote, beside a dead leader":   {voter{true, voteIsRefused}, voter{false, voterIsDown}, false},
		"a slow voter that gave no pre-vote":   {voter{true, voteIsRefused}, voter{false, voteIsSlow}, false},
		"a voter that died since its pre-vote": {voter{true, voterIsDown}, voter{false, voteIsRefused}, true},
	} {
		t.Run(name, func(t *testing.T) {
			withNode(t, func(t *testing.T, n *scriptedNode) {
				n.startElection(map[raft.ServerID]voter{"n2": tt.n2, "n3": tt.n3})
				expect(t, "refuses during its election", n.refusesPreVotes(), tt.refuses)
				elapse(2 * n.raft.ReloadableConfig().ElectionTimeout)
				expect(t, "refuses after its election has timed out", n.refusesPreVotes(), false)
			})
		})
	}
}

func TestP8_ACandidateThatWaitsStillVotes(t *testing.T) {
	withNode(t, func(t *testing.T, n *scriptedNode) {
		n.startElection(map[raft.ServerID]voter{"n2": {true, voteIsSlow}})
		answer := <-n.send(voteOf(headerOf("n3")))
		if answer.Error != nil || !answer.Response.(*raft.RequestVoteResponse).Granted {
			t.Errorf("got %+v, want a vote", answer)
		}
		expect(t, "refuses as a follower", n.refusesPreVotes(), false)
	})
}

func TestP8_AChosenSuccessorWaitsForItsVotes(t *testing.T) {
	withNode(t, func(t *testing.T, n *scriptedNode) {
		onSend(n, func(raft.ServerID, *raft.RequestVoteRequest, *raft.RequestVoteResponse) error { return io.EOF })
		<-n.send(appendOf(1, 1, 1))
		<-n.send(&raft.TimeoutNowRequest{RPCHeader: headerOf("n2")})
		synctest.Wait()
		expect(t, "refuses", n.refusesPreVotes(), true)
	})
}
