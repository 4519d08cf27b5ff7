package transport

import (
	"bytes"

	"github.com/hashicorp/raft"
)

// Raft's messages have no field for extensions. So a note may follow the address in a header, after a space.
// It is one of the constants, a candidate's id (withID), or the text of a probe or its answer (Identity).
const (
	// copyNote marks the answers of a node that knows that it is a copy. Older leaders ignore it.
	copyNote = "copy"
	// overlapNote marks an overlapping append.
	overlapNote = "overlap"
)

// orderingAddress says in the answer to a heartbeat that the node puts overlapping appends in order.
// Older nodes and copies don't say so, and get one append at a time.
//
// The word stands in place of the address, which no release reads there. Leaders up to 0.5.0 compare
// the whole note, and go on sending overlapping appends that repeat entries, and so never have to wait.
const orderingAddress = "ordered " + overlapNote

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

// DecodePeer returns an address without its note.
func (r *router) DecodePeer(b []byte) raft.ServerAddress {
	address, _, _ := bytes.Cut(b, []byte(" "))
	return r.Network.DecodePeer(address)
}

// withID adds a candidate's id to its address. The library records a vote under the address
// alone, and gives it again to whoever has that address in the same term.
func withID(candidate raft.RPCHeader) []byte {
	return bytes.Join([][]byte{candidate.Addr, candidate.ID}, []byte(" "))
}

func isOfCopy(answer *raft.AppendEntriesResponse) bool {
	return string(noteOf(answer.RPCHeader)) == copyNote
}

func ordersAppends(answer *raft.AppendEntriesResponse) bool {
	return string(answer.Addr) == orderingAddress
}

func isOverlapping(message any) bool {
	a, ok := message.(*raft.AppendEntriesRequest)
	return ok && string(noteOf(a.RPCHeader)) == overlapNote
}

func withoutOverlapNote(args *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	plain := *args
	plain.Addr = bytes.TrimSuffix(args.Addr, []byte(" "+overlapNote))
	return &plain
}
