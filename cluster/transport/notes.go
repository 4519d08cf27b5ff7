package transport

import (
	"bytes"

	"github.com/hashicorp/raft"
)

// Raft's messages have no field for extensions. So we append a "note" to the address in a message's header, after a
// space, as in "10.0.0.1:7101 copy". A note is one of the constants below, a candidate's id (see addressWithID), or the
// text that nodes exchange in a probe.
const (
	// copyNote marks the answers of a node that knows that it is a copy.
	copyNote = "copy"
	// overlapNote marks an overlapping append.
	overlapNote = "overlap"
)

// orderingAnnouncement is what a follower puts into the address field of its answer to a heartbeat, to announce that it
// puts overlapping appends in order. Copies don't announce that, and get one append at a time.
//
// The value reads as the address "ordered" with the note "overlap". No release uses the address in such an answer, so
// it is free to carry this word. Released leaders compare the whole value, so it must not change.
const orderingAnnouncement = "ordered " + overlapNote

// headerWith returns a header with this node's id and address, and with the note unless that is empty.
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

// addressWithID returns a candidate's address with its id as the note, to be put into an incoming vote request. The
// library records a vote under the address alone. Without the id, it would grant the vote again to any other node that
// has that address in the same term.
func addressWithID(candidate raft.RPCHeader) []byte {
	return bytes.Join([][]byte{candidate.Addr, candidate.ID}, []byte(" "))
}

func isFromCopy(answer *raft.AppendEntriesResponse) bool {
	return string(noteOf(answer.RPCHeader)) == copyNote
}

// ordersAppends reports whether a follower's answer to a heartbeat announces that it puts overlapping appends in order.
func ordersAppends(answer *raft.AppendEntriesResponse) bool {
	return string(answer.Addr) == orderingAnnouncement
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
