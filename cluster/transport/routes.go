package transport

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"sync"

	"github.com/hashicorp/raft"
)

const (
	// maxCandidateAddrs limits how many candidates' addresses are kept in router.candidateAddrs. At the limit, all are
	// forgotten.
	maxCandidateAddrs = 64
	// noAddressPrefix is the prefix of the placeholder address that NoAddress returns. It can't be dialled.
	noAddressPrefix = "unknown/"
)

// ErrWrongNode means that a message was answered by a different node than its addressee.
var ErrWrongNode = errors.New("another node has this address")

var errNoAddress = errors.New("another member has taken over its address")

// NoAddress returns the placeholder that Raft's configuration holds for a member whose address another member has taken
// over. The library allows neither duplicate nor empty addresses.
func NoAddress(id raft.ServerID) raft.ServerAddress { return raft.ServerAddress(noAddressPrefix + id) }

// router is the lowest sending layer. It sends each message to the addressee's current address, and accepts an answer
// only if the addressee itself gave it. The library assumes that whoever answers at an address is the member recorded
// for it. After two members have swapped addresses, one of them could then be counted twice for a majority.
type router struct {
	Network
	node   Node
	quorum *quorum    // records which appends the voters have accepted, to confirm leadership for reads
	copies copyFilter // holds back the answers of copies, so that they decide nothing

	mu             sync.Mutex                           // guards what follows
	routes         map[raft.ServerID]raft.ServerAddress // addresses that override those in Raft's configuration
	candidateAddrs map[raft.ServerID]raft.ServerAddress // the addresses that candidates have given as their own
}

func newRouter(network Network, n Node) *router {
	q := &quorum{self: n.ID, voters: n.voters}
	return &router{
		Network: network, node: n, quorum: q, copies: copyFilter{node: n, quorum: q},
		routes: map[raft.ServerID]raft.ServerAddress{}, candidateAddrs: map[raft.ServerID]raft.ServerAddress{},
	}
}

// SetRoute sends a member's messages to the given address instead of the one in Raft's configuration. An empty address
// removes the route.
func (t *Transport) SetRoute(id raft.ServerID, to raft.ServerAddress) {
	t.router.mu.Lock()
	defer t.router.mu.Unlock()
	t.router.routes[id] = to
	if to == "" {
		delete(t.router.routes, id)
	}
}

// Routes returns the routes from SetRoute, and the addresses that candidates have given as their own.
func (t *Transport) Routes() (set, heard map[raft.ServerID]raft.ServerAddress) {
	t.router.mu.Lock()
	defer t.router.mu.Unlock()
	return maps.Clone(t.router.routes), maps.Clone(t.router.candidateAddrs)
}

// currentAddress returns the address from SetRoute for a member. If there is none, it returns recorded, which is the
// member's address in Raft's configuration.
func (r *router) currentAddress(id raft.ServerID, recorded raft.ServerAddress) raft.ServerAddress {
	r.mu.Lock()
	defer r.mu.Unlock()
	if to, ok := r.routes[id]; ok {
		return to
	}
	return recorded
}

// checkAnsweredBy returns ErrWrongNode if an answer is not from the node with this id, and then drops the connections
// to the address. DNS or a proxy may have been outdated when they were opened, and the library would keep them for
// ever.
func (r *router) checkAnsweredBy(id raft.ServerID, at raft.ServerAddress, answer raft.RPCHeader) error {
	if string(answer.ID) == string(id) {
		return nil
	}
	if pooled, ok := r.Network.(pooledNetwork); ok { // only the network over TCP has connections to drop
		pooled.redial(at)
	}
	return fmt.Errorf("%w: %s is node %s", ErrWrongNode, at, answer.ID)
}

// LocalAddr returns this node's address with its host name, which the library would replace by an IP address.
// Certificates and the proof of the secret are valid only for the name.
func (r *router) LocalAddr() raft.ServerAddress {
	if r.node.Addr != "" {
		return r.node.Addr
	}
	return r.Network.LocalAddr()
}

// AppendEntries sends an append to the member's current address, and checks that the member itself has answered.
func (r *router) AppendEntries(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	to = r.currentAddress(id, to)
	sent := r.quorum.newStamp() // the answer confirms only reads that began before it
	err := r.Network.AppendEntries(id, to, args, resp)
	if err == nil {
		err = r.checkAnsweredBy(id, to, resp.RPCHeader)
	}
	if err == nil {
		r.quorum.noteAnswer(id, args.Term, sent, resp)
		err = r.copies.holdUntilDecided(id, sent, args, resp) // a copy's success waits here until a majority has answered without it
	}
	if err != nil {
		*resp = raft.AppendEntriesResponse{} // the library reuses resp, and decoding keeps the fields that an answer omits
	}
	return err
}

// RequestVote counts a vote only if the addressee itself gave it. For example, the addressee may have been wiped, and
// now run at the same address with a new id.
func (r *router) RequestVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if r.node.checkNotCopy() != nil { // a copy asks for no votes
		return nil // the vote counts as not granted; an error would make Raft log every attempt
	}
	to = r.currentAddress(id, to)
	err := r.Network.RequestVote(id, to, args, resp)
	resp.Granted = err == nil && r.checkAnsweredBy(id, to, resp.RPCHeader) == nil && resp.Granted
	return err
}

// RequestPreVote follows the same rules as RequestVote.
func (r *router) RequestPreVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if r.node.checkNotCopy() != nil {
		return nil
	}
	to = r.currentAddress(id, to)
	err := r.Network.RequestPreVote(id, to, args, resp)
	resp.Granted = err == nil && r.checkAnsweredBy(id, to, resp.RPCHeader) == nil && resp.Granted
	return err
}

// InstallSnapshot sends a snapshot. The answer to a snapshot names no sender, so a success counts only once the member
// has confirmed, by accepting an empty append, that it has the log up to the snapshot.
func (r *router) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if err := r.Network.InstallSnapshot(id, r.currentAddress(id, to), args, resp, data); err != nil || !resp.Success {
		return err
	}
	var confirmed raft.AppendEntriesResponse
	err := r.AppendEntries(id, to, emptyAppendAfter(args), &confirmed)
	resp.Success, resp.Term = confirmed.Success, max(resp.Term, confirmed.Term)
	return err
}

// emptyAppendAfter returns an empty append that succeeds only at a node that has the log up to the snapshot.
func emptyAppendAfter(s *raft.InstallSnapshotRequest) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{RPCHeader: s.RPCHeader, Term: s.Term, PrevLogEntry: s.LastLogIndex, PrevLogTerm: s.LastLogTerm}
}

func (r *router) TimeoutNow(id raft.ServerID, to raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return r.Network.TimeoutNow(id, r.currentAddress(id, to), args, resp)
}

// noteCandidate records the sender's address if the message is another node's pre-vote request. A member that has moved
// may still reach this node, while this node can't reach the member. Its request may then be the only way to learn its
// new address.
func (r *router) noteCandidate(message any) {
	q, ok := message.(*raft.RequestPreVoteRequest)
	if !ok || string(q.ID) == string(r.node.ID) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.candidateAddrs) >= maxCandidateAddrs {
		clear(r.candidateAddrs)
	}
	r.candidateAddrs[raft.ServerID(q.ID)] = r.DecodePeer(q.Addr) // the address without its note
}
