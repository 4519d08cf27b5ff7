package election

import (
	"errors"

	"github.com/hashicorp/raft"
)

// The keys under which Raft stores a vote. They are part of the data directory's format.
const (
	voteTermKey      = "LastVoteTerm"
	voteCandidateKey = "LastVoteCand"
)

// CrashSafeVotes wraps the stable store that Raft is given.
//
// Raft stores the term of a vote, and then its candidate. A crash in between leaves a vote for the
// previous candidate in the new term, which Raft would repeat without comparing the logs (P9). This
// store writes the candidate first. A crash then leaves a wrong vote only in a term that the node has left.
func CrashSafeVotes(store raft.StableStore) raft.StableStore { return &voteStore{StableStore: store} }

type voteStore struct {
	raft.StableStore
	term uint64 // of the vote that Raft's main goroutine is storing; 0: none
}

func (s *voteStore) SetUint64(key []byte, value uint64) error {
	if string(key) != voteTermKey {
		return s.StableStore.SetUint64(key, value)
	}
	s.term = value
	return nil
}

func (s *voteStore) Set(key, value []byte) error {
	if string(key) != voteCandidateKey {
		return s.StableStore.Set(key, value)
	}
	term := s.term
	s.term = 0
	if term == 0 {
		return errors.New("storing a vote: Raft has not given its term first")
	}
	if err := s.StableStore.Set(key, value); err != nil {
		return err
	}
	return s.StableStore.SetUint64([]byte(voteTermKey), term)
}

// LastCandidacy returns the term of the last stored vote, if that was for the candidate with this address; else 0.
func LastCandidacy(store raft.StableStore, address []byte) (term uint64) {
	if candidate, _ := store.Get([]byte(voteCandidateKey)); string(candidate) == string(address) {
		term, _ = store.GetUint64([]byte(voteTermKey))
	}
	return term
}
