package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/election"
	"fencepost/cluster/storage"
	"fencepost/cluster/transport"
)

// lifecycle holds the phase that a node is in. A node starts without a cluster, becomes a member, and is finally
// closed. A member may also stop serving while its process still runs: because it was removed, or because a recovery
// has made a new cluster that replaces its own.
type lifecycle struct {
	member   atomic.Pointer[member]        // nil until the node belongs to a cluster and runs Raft
	replaced atomic.Pointer[replacedError] // nil unless a recovery has replaced its cluster
	removed  atomic.Bool                   // the node was removed from its cluster, which is final
	closing  atomic.Bool                   // Close has begun, so new requests are refused
	closed   context.Context               // cancelled by Close, after any hand-over

	serving     context.Context    // cancelled when the node is closed, or its cluster was replaced
	stopServing context.CancelFunc // cancels serving
}

// stopped reports whether the node no longer takes part in its cluster, although its process still runs.
func (l *lifecycle) stopped() bool { return l.whyStopped() != nil }

// whyStopped returns the error with which a stopped node answers requests, or nil if it has not stopped.
func (l *lifecycle) whyStopped() error {
	if why := l.replaced.Load(); why != nil {
		return why
	}
	if l.removed.Load() {
		return errRemovedSelf
	}
	return nil
}

// leadsNode reports whether this node leads in term, and other is a member of its cluster.
func (l *lifecycle) leadsNode(term uint64, other raft.ServerID) bool {
	mb := l.member.Load()
	if mb == nil || mb.raft.State() != raft.Leader || mb.raft.CurrentTerm() != term {
		return false
	}
	_, ok := mb.server(string(other))
	return ok
}

func (l *lifecycle) knowsLeader() bool {
	mb := l.member.Load()
	if mb == nil || l.stopped() {
		return false
	}
	_, id := mb.raft.LeaderWithID()
	return id != ""
}

// wasMember reports whether this node is or has ever been a member. That is so if its log has entries, since only
// members receive any. Raft's configuration can't tell, because the last one that a removed node receives does
// not list it.
func (l *lifecycle) wasMember() bool {
	mb := l.member.Load()
	return mb != nil && mb.raft.LastIndex() > 0
}

// identity holds the node's name, id and cluster, and the other facts that it stores in its data directory.
type identity struct {
	dir *datadir.Dir // nil in simulations
	mu  sync.Mutex   // guards id
	id  datadir.Identity

	// formerClusterID and formerID are the ids that a recovered node had before the recovery, and are otherwise
	// empty. They are set before the node starts, and never change.
	formerClusterID, formerID string

	saving sync.Mutex // held by update, so that no change overwrites another
}

func (i *identity) get() datadir.Identity {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.id
}

// become saves id to disk, and then makes it the node's identity. It must not run concurrently with other changes.
func (i *identity) become(id datadir.Identity) error {
	if i.dir != nil {
		if err := i.dir.Save(id); err != nil {
			return err
		}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.id = id
	return nil
}

// update applies change to the identity, and saves the result. Unlike become, it is safe while other goroutines
// make changes too.
func (i *identity) update(change func(*datadir.Identity)) error {
	i.saving.Lock()
	defer i.saving.Unlock()
	id := i.get()
	change(&id)
	return i.become(id)
}

// member is this node's running Raft, with its transport and store. It exists once the node belongs to a cluster.
// (The exported type Member is something else: it describes any node for the status.)
type member struct {
	raft      *raft.Raft
	transport *transport.Transport
	store     *storage.Store
	notify    chan bool         // receives true when this node becomes the leader, and false when it stops leading
	backoff   *election.Backoff // lengthens the election timeout while elections fail
	close     func() error      // closes the store and the transport
}

// configuration returns this node's latest Raft configuration, which may not be committed yet.
func (m *member) configuration() raft.Configuration {
	f := m.raft.GetConfiguration() // answered from memory, without blocking
	if f.Error() != nil {
		return raft.Configuration{}
	}
	return f.Configuration()
}

// votes reports whether the node with this id is a voter.
func (m *member) votes(id string) bool {
	s, ok := m.server(id)
	return ok && s.Suffrage == raft.Voter
}

// countVoters returns the number of voters other than except, and how many of those satisfy matches.
func (m *member) countVoters(except string, matches func(raft.ServerID) bool) (others, matching int) {
	for _, s := range m.configuration().Servers {
		if s.Suffrage == raft.Voter && string(s.ID) != except {
			others++
			if matches(s.ID) {
				matching++
			}
		}
	}
	return others, matching
}

// majorityWithout reports whether the voters that satisfy matches are a majority without the help of the voter self.
// For example, in a cluster of three, both other voters must match.
func (m *member) majorityWithout(self string, matches func(raft.ServerID) bool) bool {
	others, matching := m.countVoters(self, matches)
	return matching > (others+1)/2
}

// server returns the entry for id in Raft's configuration, and whether there is one.
func (m *member) server(id string) (raft.Server, bool) {
	for _, s := range m.configuration().Servers {
		if string(s.ID) == id {
			return s, true
		}
	}
	return raft.Server{}, false
}

func (m *member) leads(term uint64) bool {
	return m.raft.State() == raft.Leader && m.raft.CurrentTerm() == term
}

// answersHeartbeats reports whether the node with this id answers this leader's heartbeats: it is false if the last one
// has failed. On a node that does not lead, it is always true.
func (m *member) answersHeartbeats(id string) bool {
	return m.raft.State() != raft.Leader || !m.transport.IsSilent(raft.ServerID(id), m.raft.CurrentTerm())
}

// rpcHeader returns the header for a Raft message that this package sends itself, bypassing the library. id is
// this node's id.
func (m *member) rpcHeader(id string) raft.RPCHeader {
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: m.transport.EncodePeer(raft.ServerID(id), m.transport.LocalAddr()),
	}
}

// inTouch reports whether this node leads, or has heard from the leader within memberCheckEvery.
func (m *member) inTouch() bool {
	return m.raft.State() == raft.Leader || time.Since(m.raft.LastContact()) < memberCheckEvery
}
