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

// lifecycle is how far a node has come between its start and its end.
type lifecycle struct {
	member   atomic.Pointer[member]        // nil until it is of a cluster
	replaced atomic.Pointer[replacedError] // nil unless a recovery has replaced its cluster
	removed  atomic.Bool                   // the cluster does not have it any more, for good
	closing  atomic.Bool                   // no new work
	closed   context.Context

	serving     context.Context // ends with closed, or once replaced is set
	stopServing context.CancelFunc
}

// stopped says that the node takes no part in its cluster any more, though its process runs.
func (l *lifecycle) stopped() bool { return l.whyStopped() != nil }

// whyStopped is what a stopped node answers requests with, or nil.
func (l *lifecycle) whyStopped() error {
	if why := l.replaced.Load(); why != nil {
		return why
	}
	if l.removed.Load() {
		return errRemovedSelf
	}
	return nil
}

// leadsNode says that this node leads in a term, and the other one is a member.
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

// wasMember says that this node has been a member: its log has entries, and only members get any.
// Raft's configuration cannot tell, since the last one that a removed node gets is without it.
func (l *lifecycle) wasMember() bool {
	mb := l.member.Load()
	return mb != nil && mb.raft.LastIndex() > 0
}

// identity is who a node is.
type identity struct {
	dir *datadir.Dir // nil in simulations
	mu  sync.Mutex   // guards id
	id  datadir.Identity

	// formerClusterID and formerID say which member a recovered node was. They are set before it starts.
	formerClusterID, formerID string

	saving sync.Mutex // held by update, so that no change overwrites another
}

func (i *identity) get() datadir.Identity {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.id
}

// become changes the identity, on disk first.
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

// update is become for a node that runs, where several goroutines make changes.
func (i *identity) update(change func(*datadir.Identity)) error {
	i.saving.Lock()
	defer i.saving.Unlock()
	id := i.get()
	change(&id)
	return i.become(id)
}

// member is the part of a node that exists once it is of a cluster.
type member struct {
	raft      *raft.Raft
	transport *transport.Transport
	store     *storage.Store
	notify    chan bool
	backoff   *election.Backoff
	close     func() error // store and transport
}

func (m *member) configuration() raft.Configuration {
	f := m.raft.GetConfiguration() // answered from memory, at once
	if f.Error() != nil {
		return raft.Configuration{}
	}
	return f.Configuration()
}

func (m *member) votes(id string) bool {
	s, ok := m.server(id)
	return ok && s.Suffrage == raft.Voter
}

// countVoters returns how many voters there are beside one node, and for how many of them counts is true.
func (m *member) countVoters(beside string, counts func(raft.ServerID) bool) (others, counted int) {
	for _, s := range m.configuration().Servers {
		if s.Suffrage == raft.Voter && string(s.ID) != beside {
			others++
			if counts(s.ID) {
				counted++
			}
		}
	}
	return others, counted
}

// majorityWithout reports whether counts is true for a majority of the voters, without this leader.
func (m *member) majorityWithout(self string, counts func(raft.ServerID) bool) bool {
	others, counted := m.countVoters(self, counts)
	return counted > (others+1)/2
}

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

// healthy is false if this node leads, and its last heartbeat to the other one has failed.
func (m *member) healthy(id string) bool {
	return m.raft.State() != raft.Leader || !m.transport.IsSilent(raft.ServerID(id), m.raft.CurrentTerm())
}

// rpcHeader begins a Raft message that the node with this id sends past the library.
func (m *member) rpcHeader(id string) raft.RPCHeader {
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: m.transport.EncodePeer(raft.ServerID(id), m.transport.LocalAddr()),
	}
}

// inTouch says that this node leads or has heard from the leader just now.
func (m *member) inTouch() bool {
	return m.raft.State() == raft.Leader || time.Since(m.raft.LastContact()) < tendEvery
}
