package election

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"
)

// numbersOnly stores terms, but no candidates.
type numbersOnly struct{ raft.StableStore }

func (numbersOnly) Set(_, _ []byte) error { return errors.New("the disk is full") }

func TestP9_AVoteWithoutItsCandidateGetsNoTerm(t *testing.T) {
	votes := CrashSafeVotes(numbersOnly{raft.NewInmemStore()})
	err := errors.Join(votes.SetUint64([]byte(voteTermKey), 5), votes.Set([]byte(voteCandidateKey), []byte("a")))
	if term, _ := votes.GetUint64([]byte(voteTermKey)); err == nil || term != 0 {
		t.Errorf("got %v and a vote in term %d, want an error and no vote", err, term)
	}
}

func TestP9_EachCandidateNeedsATermOfItsOwn(t *testing.T) {
	votes := CrashSafeVotes(raft.NewInmemStore())
	err := errors.Join(votes.SetUint64([]byte(voteTermKey), 5), votes.Set([]byte("other"), nil), votes.Set([]byte(voteCandidateKey), []byte("a")))
	if err != nil {
		t.Fatal(err)
	}
	err = votes.Set([]byte(voteCandidateKey), []byte("b"))
	if got, _ := votes.Get([]byte(voteCandidateKey)); err == nil || string(got) != "a" {
		t.Errorf("got %v and a vote for %s, want an error and the vote for a", err, got)
	}
}
