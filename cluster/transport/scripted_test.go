package transport

import (
	"io"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/bubble"
)

const snapshotData = "state"

// A scriptedNode is n1 of three voters: a real Raft behind the real transport, in fake time.
// It begins with entry 1 of term 1. The test plays the other nodes.
type scriptedNode struct {
	*scriptedNetwork
	t         *testing.T
	raft      *raft.Raft
	transport *Transport
	log       *slowLog
}

func withNode(t *testing.T, test func(*testing.T, *scriptedNode)) {
	bubble.Test(t, func(t *testing.T) {
		_, inner := raft.NewInmemTransport(NoAddress("n1"))
		network := &scriptedNetwork{Network: inner, inbox: make(chan raft.RPC)}
		n := &scriptedNode{scriptedNetwork: network, t: t, log: &slowLog{InmemStore: raft.NewInmemStore()}}
		var running atomic.Pointer[raft.Raft]
		n.transport = New(t.Context(), network, Node{
			ID: "n1", Raft: running.Load, Now: time.Now, SnapshotIdle: 2 * time.Second,
			CommitLimit:     func() uint64 { return math.MaxUint64 },
			Leads:           func(uint64, raft.ServerID) bool { return false },
			HandleHeartbeat: n.handleHeartbeat,
		})
		config := raft.DefaultConfig()
		config.LocalID = "n1"
		config.Logger = hclog.NewNullLogger()
		config.HeartbeatTimeout = time.Minute
		config.ElectionTimeout = time.Minute
		config.LeaderLeaseTimeout = time.Minute
		snapshots := raft.NewInmemSnapshotStore()
		err := raft.BootstrapCluster(config, n.log, n.log, snapshots, n.transport, raft.DecodeConfiguration(encodedVoters(3)))
		if err != nil {
			t.Fatal(err)
		}
		n.raft, err = raft.NewRaft(config, nullFSM{}, n.log, n.log, snapshots, n.transport)
		if err != nil {
			t.Fatal(err)
		}
		running.Store(n.raft)
		defer func() { n.raft.Shutdown().Error() }()
		test(t, n)
	})
}

func (n *scriptedNode) handleHeartbeat(term uint64, handle func()) bool {
	if term != n.raft.CurrentTerm() || n.raft.State() != raft.Follower {
		return false
	}
	handle()
	return true
}

// lead waits until the node has won an election.
func (n *scriptedNode) lead() {
	<-n.raft.LeaderCh()
	synctest.Wait()
}

// send lets a message arrive, and returns once the node has done what it can without time passing.
func (n *scriptedNode) send(message any) <-chan raft.RPCResponse {
	if _, ok := message.(*raft.InstallSnapshotRequest); ok {
		return n.sendWith(message, strings.NewReader(snapshotData))
	}
	return n.sendWith(message, nil)
}

func (n *scriptedNode) sendWith(message any, data io.Reader) <-chan raft.RPCResponse {
	answers := make(chan raft.RPCResponse, 1)
	go n.arrive(n.t, raft.RPC{Command: message, Reader: data, RespChan: answers})
	synctest.Wait()
	return answers
}

// answer returns the answer to an append, which must be there already.
func (n *scriptedNode) answer(answers <-chan raft.RPCResponse) *raft.AppendEntriesResponse {
	n.t.Helper()
	synctest.Wait()
	if len(answers) == 0 {
		n.t.Fatal("the append has no answer yet")
	}
	answer := <-answers
	if answer.Error != nil {
		n.t.Fatal(answer.Error)
	}
	return answer.Response.(*raft.AppendEntriesResponse)
}

func (n *scriptedNode) wantSuccess(answers <-chan raft.RPCResponse) {
	n.t.Helper()
	if answer := n.answer(answers); !answer.Success {
		n.t.Errorf("the append was refused: %+v", answer)
	}
}

func (n *scriptedNode) wantRefusal(answers <-chan raft.RPCResponse) {
	n.t.Helper()
	if n.answer(answers).Success {
		n.t.Error("the append was accepted")
	}
}

func headerOf(id raft.ServerID) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(NoAddress(id))}
}

// appendOf returns an append from n2, with an entry for each of entryTerms.
func appendOf(term, prev, prevTerm uint64, entryTerms ...uint64) *raft.AppendEntriesRequest {
	q := &raft.AppendEntriesRequest{RPCHeader: headerOf("n2"), Term: term, PrevLogEntry: prev, PrevLogTerm: prevTerm}
	for i, entryTerm := range entryTerms {
		q.Entries = append(q.Entries, &raft.Log{Index: prev + 1 + uint64(i), Term: entryTerm})
	}
	return q
}

// snapshotOf returns a snapshot from n2.
func snapshotOf(term, last, lastTerm uint64) *raft.InstallSnapshotRequest {
	return &raft.InstallSnapshotRequest{
		RPCHeader: headerOf("n2"), SnapshotVersion: 1, Term: term, LastLogIndex: last, LastLogTerm: lastTerm,
		Configuration: encodedVoters(3), ConfigurationIndex: 1, Size: int64(len(snapshotData)),
	}
}

// scriptedNetwork leads to nodes that grant every vote, and accept every append.
type scriptedNetwork struct {
	Network
	inbox       chan raft.RPC
	heartbeat   func(raft.RPC)
	unreachable atomic.Bool  // appends fail
	appends     atomic.Int32 // that were sent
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

func (s *scriptedNetwork) AppendEntries(id raft.ServerID, _ raft.ServerAddress, q *raft.AppendEntriesRequest, r *raft.AppendEntriesResponse) error {
	s.appends.Add(1)
	if s.unreachable.Load() {
		return io.EOF
	}
	*r = raft.AppendEntriesResponse{RPCHeader: headerOf(id), Term: q.Term, Success: true}
	return nil
}

func (s *scriptedNetwork) RequestPreVote(id raft.ServerID, _ raft.ServerAddress, q *raft.RequestPreVoteRequest, r *raft.RequestPreVoteResponse) error {
	*r = raft.RequestPreVoteResponse{RPCHeader: headerOf(id), Term: q.Term, Granted: true}
	return nil
}

func (s *scriptedNetwork) RequestVote(id raft.ServerID, _ raft.ServerAddress, q *raft.RequestVoteRequest, r *raft.RequestVoteResponse) error {
	*r = raft.RequestVoteResponse{RPCHeader: headerOf(id), Term: q.Term, Granted: true}
	return nil
}

// slowLog is a log whose reads can stall, and whose flushes can take time.
type slowLog struct {
	*raft.InmemStore
	beforeRead atomic.Pointer[func(index uint64)]
	flush      atomic.Int64 // ns
}

func (l *slowLog) GetLog(index uint64, entry *raft.Log) error {
	if hook := l.beforeRead.Load(); hook != nil {
		(*hook)(index)
	}
	return l.InmemStore.GetLog(index, entry)
}

func (l *slowLog) StoreLogs(entries []*raft.Log) error {
	time.Sleep(time.Duration(l.flush.Load()))
	return l.InmemStore.StoreLogs(entries)
}

// stallRead holds up the next read of an entry. resume reports whether there was one.
func (l *slowLog) stallRead(at uint64) (resume func() bool) {
	var stalled atomic.Bool
	resumed := make(chan struct{})
	l.beforeRead.Store(new(func(index uint64) {
		if index == at && stalled.CompareAndSwap(false, true) {
			<-resumed
		}
	}))
	return func() bool {
		close(resumed)
		synctest.Wait()
		return stalled.Load()
	}
}
