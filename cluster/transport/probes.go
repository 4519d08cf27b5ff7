package transport

import (
	"bytes"
	"strings"

	"github.com/hashicorp/raft"
)

// Identity lets a node tell apart the processes that have one id: a member, and copies of its data.
// Its methods must be safe for concurrent use.
type Identity interface {
	// AnswerProbe gets the sender and the note of a probe, and returns the note of the answer.
	AnswerProbe(id raft.ServerID, from raft.ServerAddress, note []byte) ([]byte, error)
	// Abstains says why this node takes no part in elections; nil: it does.
	Abstains() error
	// CheckCandidate calls done once, from any goroutine: with nil if the process that gives this
	// address speaks for the member with this id.
	CheckCandidate(id raft.ServerID, from raft.ServerAddress, done func(error))
}

// Probe checks that the node at exactly this address has this id, and exchanges notes with it. It
// returns the address that the node advertises, and its note. Nodes up to 0.2.0 have none.
//
// A probe is a pre-vote in term 0, which changes nothing in Raft. Notes follow the address in its header.
func (t *Transport) Probe(id raft.ServerID, at raft.ServerAddress, note []byte) (advertised raft.ServerAddress, answer []byte, err error) {
	if strings.HasPrefix(string(at), noAddress) {
		return "", nil, errNoAddress
	}
	r := t.router
	question := &raft.RequestPreVoteRequest{RPCHeader: r.headerWith(note)}
	var resp raft.RequestPreVoteResponse
	if err := r.Network.RequestPreVote(id, at, question, &resp); err != nil {
		return "", nil, err
	}
	if err := r.checkSender(id, at, resp.RPCHeader); err != nil {
		return "", nil, err
	}
	if bytes.Equal(resp.Addr, question.Addr) { // 0.2.0 echoes the header of a message with its own id
		return at, nil, nil
	}
	return r.DecodePeer(resp.Addr), noteOf(resp.RPCHeader), nil
}

// Identify is Probe without notes. Nodes of other clusters don't answer, and with TLS only a
// member's certificate is accepted.
func (t *Transport) Identify(id raft.ServerID, at raft.ServerAddress) error {
	_, _, err := t.Probe(id, at, nil)
	return err
}

// abstains is Identity.Abstains, also without an Identity.
func (n Node) abstains() error {
	if n.Identity == nil {
		return nil
	}
	return n.Identity.Abstains()
}
