package election

import (
	"strconv"

	"github.com/hashicorp/raft"
)

// provenKey holds the last term in which this node has led for long. Without it, a node only abstains more often.
const provenKey = "ProvenTerm"

// MarkProven stores that this node has proven itself as the leader of a term.
//
// It avoids SetUint64, which the node's store takes for the end of its leadership.
func MarkProven(store raft.StableStore, term uint64) error {
	return store.Set([]byte(provenKey), strconv.AppendUint(nil, term, 10))
}

// UnprovenCandidacy returns the term of the last stored vote, if that was for the candidate
// with this address, and the term is not marked as proven; else 0.
func UnprovenCandidacy(store raft.StableStore, address []byte) uint64 {
	candidate, _ := store.Get([]byte(voteCandidateKey)) // "not found" is the only error
	term, _ := store.GetUint64([]byte(voteTermKey))
	proven, _ := store.Get([]byte(provenKey))
	if string(candidate) != string(address) || string(proven) == strconv.FormatUint(term, 10) {
		return 0
	}
	return term
}
