package cluster

import (
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/election"
	"fencepost/cluster/storage"
	"fencepost/cluster/transport"
)

// memberCheckEvery is the interval of the periodic membership checks: the leader looks for members to promote, and
// each node checks that its own record is correct.
const memberCheckEvery = time.Second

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

// diskError returns why the disk has no space for the log. It returns nil if there is space, or m is nil.
func (m *member) diskError() error {
	if m == nil {
		return nil
	}
	return m.store.Full()
}

// entriesBehind returns how many committed entries this node has yet to receive or apply.
func (m *member) entriesBehind() uint64 {
	_, latest := m.transport.LeaderCommits() // the highest commit index that a leader has announced
	committed := max(latest, m.raft.CommitIndex())
	return committed - min(committed, m.raft.AppliedIndex()) // the difference, but not below 0
}
