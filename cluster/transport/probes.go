package transport

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/hashicorp/raft"
)

// Identity lets a node tell apart the processes that have one id: a member, and copies of its data.
// Its methods are called by the goroutine that receives messages.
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

func (r *router) headerWith(note []byte) raft.RPCHeader {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(r.node.ID), Addr: []byte(r.LocalAddr())}
	if len(note) > 0 {
		header.Addr = bytes.Join([][]byte{header.Addr, note}, []byte(" "))
	}
	return header
}

func noteOf(header raft.RPCHeader) []byte {
	_, note, _ := bytes.Cut(header.Addr, []byte(" "))
	return note
}

// answerProbe answers a message if it is a probe.
func (r *router) answerProbe(rpc raft.RPC) (answered bool) {
	q, ok := rpc.Command.(*raft.RequestPreVoteRequest)
	if !ok || q.Term != 0 || r.node.Identity == nil {
		return false
	}
	note, err := r.node.Identity.AnswerProbe(raft.ServerID(q.ID), r.DecodePeer(q.Addr), noteOf(q.RPCHeader))
	rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: r.headerWith(note)}, err)
	return true
}

// abstains is Identity.Abstains, also without an Identity.
func (r *router) abstains() error {
	if r.node.Identity == nil {
		return nil
	}
	return r.node.Identity.Abstains()
}

// admit calls deliver, unless the message is about an election that this node or the sender must stay out of.
func (r *router) admit(rpc raft.RPC, deliver func(raft.RPC)) {
	var candidate *raft.RPCHeader
	switch q := rpc.Command.(type) {
	case *raft.RequestPreVoteRequest:
		candidate = &q.RPCHeader
	case *raft.RequestVoteRequest:
		candidate = &q.RPCHeader
	case *raft.TimeoutNowRequest:
	default:
		deliver(rpc)
		return
	}
	if err := r.abstains(); err != nil {
		rpc.Respond(nil, err)
		return
	}
	if candidate == nil || r.node.Identity == nil {
		deliver(rpc)
		return
	}
	r.node.Identity.CheckCandidate(raft.ServerID(candidate.ID), r.DecodePeer(candidate.Addr), func(err error) {
		if err != nil {
			rpc.Respond(nil, fmt.Errorf("the candidate is refused: %w", err))
			return
		}
		deliver(rpc)
	})
}
