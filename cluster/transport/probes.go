package transport

import (
	"strings"

	"github.com/hashicorp/raft"
)

// Identity lets a node tell apart the processes that share one id: a member, and copies of its data directory. Nodes
// do that by exchanging probes (see Transport.Probe), whose notes mean nothing to this package.
// Its methods must be safe for concurrent use.
type Identity interface {
	// AnswerProbe gets the sender and the note of a probe, and returns the note of the answer.
	AnswerProbe(id raft.ServerID, from raft.ServerAddress, note []byte) ([]byte, error)
	// Abstains returns an error if this node takes no part in elections, because it is a copy. The error gives the
	// reason.
	Abstains() error
	// CheckCandidate checks that the candidate at the address from is the real member with this id, and not a copy. It
	// calls done once, from any goroutine: with nil for the real member, and otherwise with an error.
	CheckCandidate(id raft.ServerID, from raft.ServerAddress, done func(error))
}

// Probe sends a note to the address at, and checks that the node there has the given id. Unlike other messages, a probe
// is never redirected to a newer address of that member. Probe returns the address that the node advertises, and the
// note of its answer.
//
// A probe is a pre-vote request of term 0, which changes nothing in Raft. Its note follows the address in the header.
func (t *Transport) Probe(id raft.ServerID, at raft.ServerAddress, note []byte) (advertised raft.ServerAddress, answer []byte, err error) {
	if strings.HasPrefix(string(at), noAddressPrefix) { // a placeholder for a member whose address another member has taken
		return "", nil, errNoAddress
	}
	r := t.router
	question := &raft.RequestPreVoteRequest{RPCHeader: r.headerWith(note)}
	var resp raft.RequestPreVoteResponse
	if err := r.Network.RequestPreVote(id, at, question, &resp); err != nil {
		return "", nil, err
	}
	if err := r.checkAnsweredBy(id, at, resp.RPCHeader); err != nil {
		return "", nil, err
	}
	return r.DecodePeer(resp.Addr), noteOf(resp.RPCHeader), nil // the two parts of the header's address field
}

// Identify checks that the node at the address at has the given id, with a probe without a note. Nodes of other
// clusters don't answer, and with TLS only a member's certificate is accepted.
func (t *Transport) Identify(id raft.ServerID, at raft.ServerAddress) error {
	_, _, err := t.Probe(id, at, nil)
	return err
}

// checkNotCopy returns an error if this node knows that it is a copy. A node without an Identity never is one.
func (n Node) checkNotCopy() error {
	if n.Identity == nil {
		return nil
	}
	return n.Identity.Abstains()
}
