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
	// maxHeard bounds how many senders' addresses are kept.
	maxHeard = 64
	// noAddress begins the address of a member whose own is not known. Nobody can dial it.
	noAddress = "unknown/"
)

// ErrWrongNode says that another node has answered than the one that a message was for.
var ErrWrongNode = errors.New("another node has this address")

var errNoAddress = errors.New("another member has taken over its address")

// NoAddress is what Raft's configuration has for a member whose address another one has taken.
// The library allows no address twice, and none that is empty.
func NoAddress(id raft.ServerID) raft.ServerAddress { return raft.ServerAddress(noAddress + id) }

// router sends each message to where its addressee is now, and counts an answer only if that
// node has given it. The library takes whoever answers at an address for the member that had it.
// After two members have swapped addresses, one could then be counted twice for a majority.
type router struct {
	Network
	node   Node
	quorum *quorum
	copies copyFilter

	mu     sync.Mutex                           // guards what follows
	routes map[raft.ServerID]raft.ServerAddress // in place of the configuration's
	heard  map[raft.ServerID]raft.ServerAddress // as candidates have given them
}

func newRouter(network Network, n Node) *router {
	q := &quorum{self: n.ID, voters: n.voters}
	return &router{
		Network: network, node: n, quorum: q, copies: copyFilter{node: n, quorum: q},
		routes: map[raft.ServerID]raft.ServerAddress{}, heard: map[raft.ServerID]raft.ServerAddress{},
	}
}

// SetRoute has messages for a member go to this address; "": to the one in Raft's configuration.
func (t *Transport) SetRoute(id raft.ServerID, to raft.ServerAddress) {
	t.router.mu.Lock()
	defer t.router.mu.Unlock()
	t.router.routes[id] = to
	if to == "" {
		delete(t.router.routes, id)
	}
}

// Routes returns those that SetRoute has set, and the addresses that candidates have given as their own.
func (t *Transport) Routes() (set, heard map[raft.ServerID]raft.ServerAddress) {
	t.router.mu.Lock()
	defer t.router.mu.Unlock()
	return maps.Clone(t.router.routes), maps.Clone(t.router.heard)
}

func (r *router) route(id raft.ServerID, recorded raft.ServerAddress) raft.ServerAddress {
	r.mu.Lock()
	defer r.mu.Unlock()
	if to, ok := r.routes[id]; ok {
		return to
	}
	return recorded
}

// checkSender refuses an answer of another node. DNS or a proxy may have been outdated when the
// connection was made, and the library would keep it for ever.
func (r *router) checkSender(id raft.ServerID, at raft.ServerAddress, answer raft.RPCHeader) error {
	if string(answer.ID) == string(id) {
		return nil
	}
	if pooled, ok := r.Network.(pooledNetwork); ok {
		pooled.redial(at)
	}
	return fmt.Errorf("%w: %s is node %s", ErrWrongNode, at, answer.ID)
}

// LocalAddr keeps the host name, which the library would replace by its IP address: certificates
// and the proof of the secret are for the name.
func (r *router) LocalAddr() raft.ServerAddress {
	if r.node.Addr != "" {
		return r.node.Addr
	}
	return r.Network.LocalAddr()
}

func (r *router) AppendEntries(id raft.ServerID, to raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	to = r.route(id, to)
	sent := r.quorum.stamp()
	err := r.Network.AppendEntries(id, to, args, resp)
	if err == nil {
		err = r.checkSender(id, to, resp.RPCHeader)
	}
	if err == nil {
		r.quorum.noteAnswer(id, args.Term, sent, resp)
		err = r.copies.await(id, sent, args, resp)
	}
	if err != nil {
		*resp = raft.AppendEntriesResponse{} // the library uses it again, and decoding keeps what an answer lacks
	}
	return err
}

// RequestVote counts a vote only for the node that gave it. A candidate may also reach a wiped
// node at the address of its former self.
func (r *router) RequestVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if r.node.abstains() != nil {
		return nil // not granted; Raft would log an error at every attempt
	}
	to = r.route(id, to)
	err := r.Network.RequestVote(id, to, args, resp)
	resp.Granted = err == nil && r.checkSender(id, to, resp.RPCHeader) == nil && resp.Granted
	return err
}

func (r *router) RequestPreVote(id raft.ServerID, to raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if r.node.abstains() != nil {
		return nil
	}
	to = r.route(id, to)
	err := r.Network.RequestPreVote(id, to, args, resp)
	resp.Granted = err == nil && r.checkSender(id, to, resp.RPCHeader) == nil && resp.Granted
	return err
}

// InstallSnapshot gets an answer that names no sender. So a success counts only once the member
// has confirmed, by an empty append, that it has the log up to the snapshot.
func (r *router) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	if err := r.Network.InstallSnapshot(id, r.route(id, to), args, resp, data); err != nil || !resp.Success {
		return err
	}
	var confirmed raft.AppendEntriesResponse
	err := r.AppendEntries(id, to, appendAfter(args), &confirmed)
	resp.Success, resp.Term = confirmed.Success, max(resp.Term, confirmed.Term)
	return err
}

// appendAfter is an empty append that succeeds only at a node that has the log up to a snapshot.
func appendAfter(s *raft.InstallSnapshotRequest) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{RPCHeader: s.RPCHeader, Term: s.Term, PrevLogEntry: s.LastLogIndex, PrevLogTerm: s.LastLogTerm}
}

func (r *router) TimeoutNow(id raft.ServerID, to raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return r.Network.TimeoutNow(id, r.route(id, to), args, resp)
}

// noteCandidate remembers where a candidate says it is. One that has moved may know this node's
// address, while nothing else tells this node the new one.
func (r *router) noteCandidate(message any) {
	q, ok := message.(*raft.RequestPreVoteRequest)
	if !ok || string(q.ID) == string(r.node.ID) {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.heard) >= maxHeard {
		clear(r.heard)
	}
	r.heard[raft.ServerID(q.ID)] = r.DecodePeer(q.Addr)
}
