package transport

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"
)

func accepted(id string) *raft.AppendEntriesResponse {
	return &raft.AppendEntriesResponse{RPCHeader: raft.RPCHeader{ID: []byte(id), Addr: []byte("host:1")}, Term: 7, Success: true}
}

func quorumOfFive() *quorum {
	return &quorum{self: "n1", voters: func(uint64) []raft.Server {
		return []raft.Server{{ID: "n1"}, {ID: "n2"}, {ID: "n3"}, {ID: "n4"}, {ID: "n5"}}
	}}
}

// n2 has accepted a later append, so the read lacks one more voter.
func TestP9_WhichAnswersConfirmARead(t *testing.T) {
	type answer struct {
		*raft.AppendEntriesResponse
		addressee raft.ServerID
		term      uint64
		sent      stamp
	}
	const counts = "a voter's, to a later append"
	for name, change := range map[string]func(a *answer, earlier stamp){
		counts:                 func(*answer, stamp) {},
		"to an earlier append": func(a *answer, earlier stamp) { a.sent = earlier },
		"a refusal":            func(a *answer, _ stamp) { a.Success = false },
		"of a later term":      func(a *answer, _ stamp) { a.Term = 8 },
		"in an earlier term":   func(a *answer, _ stamp) { a.Term, a.term = 6, 6 },
		"of another node":      func(a *answer, _ stamp) { a.ID = []byte("n2") },
		"of a copy":            func(a *answer, _ stamp) { a.Addr = []byte("host:1 " + copyNote) },
		"of a non-voter":       func(a *answer, _ stamp) { a.addressee, a.ID = "n6", []byte("n6") },
		"of n2 again":          func(a *answer, _ stamp) { a.addressee, a.ID = "n2", []byte("n2") },
	} {
		q := quorumOfFive()
		earlier := q.newStamp()
		q.requestConfirmation(7)
		q.noteAnswer("n2", 7, q.newStamp(), accepted("n2"))
		a := &answer{accepted("n3"), "n3", 7, q.newStamp()}
		change(a, earlier)

		q.noteAnswer(a.addressee, a.term, a.sent, a.AppendEntriesResponse)

		if waiting, _ := q.pending(); (waiting == nil) != (name == counts) {
			t.Errorf("%s: the read is confirmed: %v", name, waiting == nil)
		}
	}
}

func TestP9_AReadSharesNoConfirmationThatIsUnderWay(t *testing.T) {
	q := quorumOfFive()
	first := q.requestConfirmation(7)
	toN2 := q.newStamp()
	second := q.requestConfirmation(7)
	q.noteAnswer("n3", 7, q.newStamp(), accepted("n3"))
	q.noteAnswer("n2", 7, toN2, accepted("n2"))

	q.voters = func(uint64) []raft.Server { return nil } // the term ends
	q.pending()

	if first.err != nil || !errors.Is(second.err, raft.ErrLeadershipLost) {
		t.Errorf("the first read got %v, and the second %v", first.err, second.err)
	}
}

func TestP9_AMajorityOfFourIsThreeInOneTerm(t *testing.T) {
	q := &quorum{self: "n1", voters: func(uint64) []raft.Server { return raft.DecodeConfiguration(encodedVoters(4)).Servers }}
	accept := func(id raft.ServerID, term, sequence uint64) {
		q.noteAnswer(id, term, stamp{sequence: sequence}, &raft.AppendEntriesResponse{RPCHeader: headerOf(id), Term: term, Success: true})
	}
	q.sequence = 9
	accept("n2", 7, 2)
	expect(t, "with two", q.majorityStamp(7).sequence, 0)
	accept("n3", 7, 3)
	accept("n3", 7, 1)
	expect(t, "with three, and a late answer", q.majorityStamp(7).sequence, 2)
	expect(t, "in the next term", q.majorityStamp(8).sequence, 0)
	accept("n2", 8, 4)
	expect(t, "with two in that term", q.majorityStamp(8).sequence, 0)
	accept("n3", 8, 5)
	expect(t, "with three in that term", q.majorityStamp(8).sequence, 4)
}

func TestP9_OnlyReadsOfOneTermShareAConfirmation(t *testing.T) {
	q := quorumOfFive()
	first := q.requestConfirmation(7)
	expect(t, "in the same term", q.requestConfirmation(7) == first, true)
	expect(t, "in the next term", q.requestConfirmation(8) == first, false)
}
