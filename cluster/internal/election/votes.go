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

// CrashSafeVotes wraps the stable store that Raft is given, so that a crash can't leave a harmful half of a vote.
//
// Raft stores a vote in two writes: first the term, and then the candidate. A crash in between pairs the new term with
// the candidate of the previous vote. Raft would take that for a vote already given, and grant it again without
// checking that the candidate's log is up to date (P9).
//
// This store writes the candidate first. A crash then pairs the new candidate with the term of the previous vote, which
// is harmless, because the node has left that term.
func CrashSafeVotes(store raft.StableStore) raft.StableStore { return &voteStore{StableStore: store} }

type voteStore struct {
	raft.StableStore
	term uint64 // the term of the vote that Raft's main goroutine is storing; 0 if there is none
}

// SetUint64 keeps a vote's term in memory, for Set to store. It passes other values through.
func (s *voteStore) SetUint64(key []byte, value uint64) error {
	if string(key) != voteTermKey {
		return s.StableStore.SetUint64(key, value)
	}
	s.term = value
	return nil
}

// Set stores a vote's candidate, and then the term that SetUint64 has kept. It passes other values through.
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

// LastCandidacy takes this node's own address. If the node's last stored vote was for itself, it returns the term of
// that vote, in which the node was a candidate. Otherwise it returns 0.
func LastCandidacy(store raft.StableStore, address []byte) (term uint64) {
	if candidate, _ := store.Get([]byte(voteCandidateKey)); string(candidate) == string(address) {
		term, _ = store.GetUint64([]byte(voteTermKey))
	}
	return term
}
