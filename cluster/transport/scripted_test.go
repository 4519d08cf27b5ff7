package transport

import (
	"errors"
	"fmt"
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

const (
	snapshotData = "state"
	copyAddress  = "copy:1"
)

var errCopy = errors.New("it is a copy")

// A scriptedNode is n1 of three voters: a real Raft behind the real transport, in fake time.
// It begins with entry 1 of term 1. The test plays the other nodes.
type scriptedNode struct {
	*scriptedNetwork
	t           *testing.T
	raft        *raft.Raft
	transport   *Transport
	log         *slowLog
	running     atomic.Pointer[raft.Raft]
	commitLimit atomic.Uint64
	isCopy      atomic.Bool
	mustNotLead atomic.Bool
}

func withNode(t *testing.T, test func(*testing.T, *scriptedNode)) {
	bubble.Test(t, func(t *testing.T) {
		_, inner := raft.NewInmemTransport(NoAddress("n1"))
		network := &scriptedNetwork{Network: inner, inbox: make(chan raft.RPC)}
		n := &scriptedNode{scriptedNetwork: network, t: t, log: &slowLog{InmemStore: raft.NewInmemStore()}}
		n.commitLimit.Store(math.MaxUint64)
		n.transport = New(t.Context(), network, Node{
			ID: "n1", Identity: n, Raft: n.running.Load, Now: time.Now, SnapshotIdle: 2 * time.Second,
			CommitLimit:     n.commitLimit.Load,
			Leads:           n.leads,
			RefusesHandOver: n.mustNotLead.Load,
			HandleHeartbeat: n.handleHeartbeat,
		})
		config := raft.DefaultConfig()
		config.LocalID = "n1"
		config.Logger = hclog.NewNullLogger()
		config.HeartbeatTimeout = time.Minute
		config.ElectionTimeout = time.Minute
		config.LeaderLeaseTimeout = time.Minute
		config.CommitTimeout = 5 * time.Second
		snapshots := raft.NewInmemSnapshotStore()
		err := raft.BootstrapCluster(config, n.log, n.log, snapshots, n.transport, raft.DecodeConfiguration(encodedVoters(3)))
		if err != nil {
			t.Fatal(err)
		}
		n.raft, err = raft.NewRaft(config, nullFSM{}, n.log, n.log, snapshots, n.transport)
		if err != nil {
			t.Fatal(err)
		}
		n.running.Store(n.raft)
		defer time.Sleep(time.Hour) // for messages that are still in flight
		defer func() { n.raft.Shutdown().Error() }()
		// Raft's timers would keep fake time running for ever.
		watchdog := time.AfterFunc(30*time.Minute, func() { panic(t.Name() + " is stuck") })
		defer watchdog.Stop()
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

func (n *scriptedNode) leads(term uint64, _ raft.ServerID) bool {
	r := n.running.Load()
	return r != nil && r.State() == raft.Leader && r.CurrentTerm() == term
}

func (n *scriptedNode) AnswerProbe(_ raft.ServerID, from raft.ServerAddress, note []byte) ([]byte, error) {
	return fmt.Appendf(nil, "%s from %s", note, from), nil
}

func (n *scriptedNode) Abstains() error {
	if n.isCopy.Load() {
		return errCopy
	}
	return nil
}

func (n *scriptedNode) CheckCandidate(_ raft.ServerID, from raft.ServerAddress, done func(error)) {
	if from == copyAddress {
		done(errCopy)
		return
	}
	done(nil)
}

// withLeader has the leader of term 2, with the log committed up to 2. Its Raft sends nothing
// for five seconds, and never to n4: there the test plays Raft's replication goroutine.
func withLeader(t *testing.T, test func(*testing.T, *scriptedNode)) {
	withNode(t, func(t *testing.T, n *scriptedNode) {
		n.lead()
		n.takeSent()
		test(t, n)
	})
}

// depose makes the node follow n2 in term 3.
func (n *scriptedNode) depose() { <-n.send(appendOf(3, 0, 0)) }

func (n *scriptedNode) resign() { n.transport.Resign(2, 0) }

// appendTo sends an append as Raft would.
func (n *scriptedNode) appendTo(id raft.ServerID, q *raft.AppendEntriesRequest) (answer raft.AppendEntriesResponse, err error) {
	err = n.transport.AppendEntries(id, NoAddress(id), q, &answer)
	return answer, err
}

func (n *scriptedNode) snapshotTo(id raft.ServerID) (answer raft.InstallSnapshotResponse, err error) {
	err = n.transport.InstallSnapshot(id, NoAddress(id), snapshotOf(2, 9, 2), &answer, strings.NewReader(snapshotData))
	return answer, err
}

// start runs a call until it ends or waits.
func start(call func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- call() }()
	synctest.Wait()
	return result
}

func errorOf[T any](_ T, err error) error { return err }

// elapse lets time pass, and the node do what is due by then.
func elapse(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func expect[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %v, want %v", what, got, want)
	}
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
