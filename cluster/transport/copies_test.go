package transport

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestP9_ACopyTakesNoPartInElections(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		n.isCopy.Store(true)
		from := headerOf("n2")
		for _, message := range []any{preVoteOf(from), voteOf(from), &raft.TimeoutNowRequest{RPCHeader: from}} {
			expect(t, fmt.Sprintf("%T", message), (<-n.send(message)).Error, errCopy)
		}

		n.transport.RequestPreVote("n2", "", preVoteOf(headerOf("n1")), new(raft.RequestPreVoteResponse))
		n.transport.RequestVote("n2", "", voteOf(headerOf("n1")), new(raft.RequestVoteResponse))
		expect(t, "requests of its own", len(n.takeSent()), 0)
	})
}

func TestP9_ACopyGetsNoVoteButItsAddressIsNoted(t *testing.T) {
	withNode(t, func(t *testing.T, n *scriptedNode) {
		from := headerAt("n2", copyAddress)
		expect(t, "the pre-vote", n.grants(preVoteOf(from)), false)
		expect(t, "the vote", n.grants(voteOf(from)), false)
		expect(t, "the term", n.raft.CurrentTerm(), 1)
		_, heard := n.transport.Routes()
		expect(t, "the address", heard["n2"], copyAddress)
	})
}

func TestP9_OnlyACopyMarksItsAnswers(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		for _, isCopy := range []bool{false, true} {
			n.isCopy.Store(isCopy)
			for name, q := range map[string]*raft.AppendEntriesRequest{
				"a heartbeat": appendOf(2, 0, 0), "an append": appendOf(2, 2, 2, 2), "an overlapping append": overlapping(2, 2),
			} {
				expect(t, name, isFromCopy(n.answer(n.send(q))), isCopy)
			}
		}
	})
}

func TestP9_ACopysSuccessCountsOnlyAfterAMajoritys(t *testing.T) {
	for name, c := range map[string]struct {
		entry, written     uint64
		success, confirmed bool
		want               error
	}{
		"committed and confirmed":     {2, 2, true, true, nil},
		"not committed":               {3, 3, true, true, errOnlyACopy},
		"not on the leader's disk":    {2, 1, true, true, errOnlyACopy},
		"no voter has answered since": {2, 2, true, false, errOnlyACopy},
		"a refusal":                   {3, 3, false, false, nil},
	} {
		withLeader(t, func(t *testing.T, n *scriptedNode) {
			n.commitLimit.Store(c.written)
			onSend(n, func(id raft.ServerID, _ *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
				if id == "n4" {
					r.Addr = []byte(copyAddress + " " + copyNote)
					r.Success = c.success
				}
				return nil
			})
			result := start(func() error { return errorOf(n.appendTo("n4", appendOf(2, c.entry-1, 1, 2))) })
			if c.confirmed {
				n.appendTo("n2", appendOf(2, 0, 0))
			}
			elapse(time.Second)
			n.depose()
			expect(t, name, <-result, c.want)
		})
	}
}
