package transport

import (
	"io"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"
)

// scriptedNetwork leads to nodes that grant every vote, and accept every append, unless a script says otherwise.
type scriptedNetwork struct {
	Network
	inbox     chan raft.RPC
	heartbeat func(raft.RPC)
	script    atomic.Pointer[func(outgoing) error]

	mu   sync.Mutex // guards sent
	sent []outgoing
}

func (s *scriptedNetwork) Consumer() <-chan raft.RPC                 { return s.inbox }
func (s *scriptedNetwork) SetHeartbeatHandler(handle func(raft.RPC)) { s.heartbeat = handle }

// arrive chooses the entrance as the library's TCP transport does.
func (s *scriptedNetwork) arrive(t *testing.T, rpc raft.RPC) {
	if q, ok := rpc.Command.(*raft.AppendEntriesRequest); ok && q.PrevLogEntry == 0 && len(q.Entries) == 0 && q.LeaderCommitIndex == 0 {
		s.heartbeat(rpc)
		return
	}
	select {
	case s.inbox <- rpc:
	case <-t.Context().Done():
	}
}

// An outgoing message is a request of the node, with the answer that it is about to get.
type outgoing struct {
	id              raft.ServerID
	to              raft.ServerAddress
	request, answer any
}

// onSend lets a script delay, change or lose the answers to one kind of request. It replaces the previous script.
func onSend[Q, A any](n *scriptedNode, script func(raft.ServerID, Q, A) error) {
	n.script.Store(new(func(m outgoing) error {
		if q, ok := m.request.(Q); ok {
			return script(m.id, q, m.answer.(A))
		}
		return nil
	}))
}

// takeSent returns what was sent since the last call.
func (s *scriptedNetwork) takeSent() []outgoing {
	s.mu.Lock()
	defer s.mu.Unlock()
	sent := s.sent
	s.sent = nil
	return sent
}

func (s *scriptedNetwork) exchange(m outgoing) error {
	s.mu.Lock()
	s.sent = append(s.sent, m)
	s.mu.Unlock()
	if script := s.script.Load(); script != nil {
		return (*script)(m)
	}
	return nil
}

func (s *scriptedNetwork) AppendEntries(id raft.ServerID, to raft.ServerAddress, q *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
	*r = raft.AppendEntriesResponse{RPCHeader: headerOf(id), Term: q.Term, Success: true}
	return s.exchange(outgoing{id, to, q, r})
}

func (s *scriptedNetwork) RequestPreVote(id raft.ServerID, to raft.ServerAddress, q *raft.RequestPreVoteRequest, r *raft.RequestPreVoteResponse) error {
	*r = raft.RequestPreVoteResponse{RPCHeader: headerOf(id), Term: q.Term, Granted: true}
	return s.exchange(outgoing{id, to, q, r})
}

func (s *scriptedNetwork) RequestVote(id raft.ServerID, to raft.ServerAddress, q *raft.RequestVoteRequest, r *raft.RequestVoteResponse) error {
	*r = raft.RequestVoteResponse{RPCHeader: headerOf(id), Term: q.Term, Granted: true}
	return s.exchange(outgoing{id, to, q, r})
}

func (s *scriptedNetwork) TimeoutNow(id raft.ServerID, to raft.ServerAddress, q *raft.TimeoutNowRequest, r *raft.TimeoutNowResponse) error {
	*r = raft.TimeoutNowResponse{RPCHeader: headerOf(id)}
	return s.exchange(outgoing{id, to, q, r})
}

func (s *scriptedNetwork) InstallSnapshot(id raft.ServerID, to raft.ServerAddress, q *raft.InstallSnapshotRequest, r *raft.InstallSnapshotResponse, data io.Reader) error {
	*r = raft.InstallSnapshotResponse{Term: q.Term, Success: true}
	if err := s.exchange(outgoing{id, to, q, r}); err != nil {
		return err
	}
	return errorOf(io.ReadAll(data))
}

// loseEntries is a script under which only empty appends are answered.
func loseEntries(_ raft.ServerID, q *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
	if len(q.Entries) > 0 {
		return io.EOF
	}
	return nil
}
