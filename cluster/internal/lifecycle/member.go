package lifecycle

import (
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/election"
	"fencepost/cluster/storage"
	"fencepost/cluster/transport"
)

// MemberCheckEvery is the interval of the periodic membership checks: the leader looks for members to promote, and
// each node checks that its own record is correct.
const MemberCheckEvery = time.Second

// Member is this node's running Raft, with its transport and store. It exists once the node belongs to a cluster.
// (cluster.Member is something else: it describes any node for the status.)
type Member struct {
	Raft      *raft.Raft
	Transport *transport.Transport
	Store     *storage.Store
	Notify    chan bool         // receives true when this node becomes the leader, and false when it stops leading
	Backoff   *election.Backoff // lengthens the election timeout while elections fail
	Close     func() error      // closes the store and the transport
}

// Configuration returns this node's latest Raft configuration, which may not be committed yet.
func (m *Member) Configuration() raft.Configuration {
	f := m.Raft.GetConfiguration() // answered from memory, without blocking
	if f.Error() != nil {
		return raft.Configuration{}
	}
	return f.Configuration()
}

// Votes reports whether the node with this id is a voter.
func (m *Member) Votes(id string) bool {
	s, ok := m.Server(id)
	return ok && s.Suffrage == raft.Voter
}

// CountVoters returns the number of voters other than except, and how many of those satisfy matches.
func (m *Member) CountVoters(except string, matches func(raft.ServerID) bool) (others, matching int) {
	for _, s := range m.Configuration().Servers {
		if s.Suffrage == raft.Voter && string(s.ID) != except {
			others++
			if matches(s.ID) {
				matching++
			}
		}
	}
	return others, matching
}

// MajorityWithout reports whether the voters that satisfy matches are a majority without the help of the voter self.
// For example, in a cluster of three, both other voters must match.
func (m *Member) MajorityWithout(self string, matches func(raft.ServerID) bool) bool {
	others, matching := m.CountVoters(self, matches)
	return matching > (others+1)/2
}

// Server returns the entry for id in Raft's configuration, and whether there is one.
func (m *Member) Server(id string) (raft.Server, bool) {
	for _, s := range m.Configuration().Servers {
		if string(s.ID) == id {
			return s, true
		}
	}
	return raft.Server{}, false
}

func (m *Member) Leads(term uint64) bool {
	return m.Raft.State() == raft.Leader && m.Raft.CurrentTerm() == term
}

// AnswersHeartbeats reports whether the node with this id answers this leader's heartbeats: it is false if the last one
// has failed. On a node that does not lead, it is always true.
func (m *Member) AnswersHeartbeats(id string) bool {
	return m.Raft.State() != raft.Leader || !m.Transport.IsSilent(raft.ServerID(id), m.Raft.CurrentTerm())
}

// RPCHeader returns the header for a Raft message that the node sends itself, bypassing the library. id is
// this node's id.
func (m *Member) RPCHeader(id string) raft.RPCHeader {
	return raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: m.Transport.EncodePeer(raft.ServerID(id), m.Transport.LocalAddr()),
	}
}

// InTouch reports whether this node leads, or has heard from the leader within MemberCheckEvery.
func (m *Member) InTouch() bool {
	return m.Raft.State() == raft.Leader || time.Since(m.Raft.LastContact()) < MemberCheckEvery
}

// DiskError returns why the disk has no space for the log. It returns nil if there is space, or m is nil.
func (m *Member) DiskError() error {
	if m == nil {
		return nil
	}
	return m.Store.Full()
}

// EntriesBehind returns how many committed entries this node has yet to receive or apply.
func (m *Member) EntriesBehind() uint64 {
	_, latest := m.Transport.LeaderCommits() // the highest commit index that a leader has announced
	committed := max(latest, m.Raft.CommitIndex())
	return committed - min(committed, m.Raft.AppliedIndex()) // the difference, but not below 0
}
