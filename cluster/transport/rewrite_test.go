package transport

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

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

func TestAVoterWhosePromotionWasMissedGetsVotesWhileNobodyLeads(t *testing.T) {
	for _, request := range []any{preVoteOf(headerOf("n4")), voteOf(headerOf("n4"))} {
		withNode(t, func(t *testing.T, n *scriptedNode) {
			members := raft.DecodeConfiguration(encodedVoters(4))
			members.Servers[3].Suffrage = raft.Nonvoter
			change := appendOf(2, 1, 1, 2)
			change.Entries[0].Type = raft.LogConfiguration
			change.Entries[0].Data = raft.EncodeConfiguration(members)
			n.wantSuccess(n.send(change))
			n.standInVain()

			expect(t, fmt.Sprintf("%T", request), n.grants(request), true)
			expect(t, "the shared request's id", string(request.(raft.WithRPCHeader).GetRPCHeader().ID), "n4")
		})
	}
}

// abstain keeps the node from asking for pre-votes. It resigns term 0, which it never led, so nothing else changes.
func (n *scriptedNode) abstain() { n.transport.Resign(0, 24*time.Hour) }

// standInVain makes the node a candidate that gets no pre-vote.
func (n *scriptedNode) standInVain() {
	n.t.Helper()
	n.abstain()
	elapse(5 * time.Minute)
	expect(n.t, "the state", n.raft.State(), raft.Candidate)
}

func TestAFollowerKeepsItsLeaderAgainstCandidates(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		stranger := voteOf(headerOf("n4"))
		stranger.LeadershipTransfer = true
		expect(t, "a stranger's vote", n.grants(stranger), false)
		expect(t, "a member's pre-vote", n.grants(preVoteOf(headerOf("n3"))), false)
	})
}

func TestACandidateGoesOnStandingAfterAnothersPreVote(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		n.standInVain()
		expect(t, "the pre-vote", n.grants(preVoteOf(headerOf("n3"))), true)
		expect(t, "the state", n.raft.State(), raft.Candidate)
	})
}

func TestACandidateForgetsTheSenderOfASnapshot(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		n.standInVain()
		// As if it had become a candidate just after the receiver's checks.
		n.transport.receiver.deliverAndWait(raft.RPC{Command: snapshotOf(2, 9, 2), Reader: strings.NewReader(snapshotData)})
		expect(t, "the leader", n.raft.Leader(), NoAddress("n2"))

		expect(t, "the pre-vote", n.grants(preVoteOf(headerOf("n3"))), true)
	})
}

func TestP9_TwoCandidatesAtOneAddressGetOneVote(t *testing.T) {
	withNode(t, func(t *testing.T, n *scriptedNode) {
		expect(t, "n2", n.grants(voteOf(headerAt("n2", "a:1"))), true)
		expect(t, "n3", n.grants(voteOf(headerAt("n3", "a:1"))), false)
		expect(t, "n2 again", n.grants(voteOf(headerAt("n2", "a:1"))), true)
	})
}
