package transport

import (
	"fmt"
	"io"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster/storage"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// A testFollower is a real Raft behind the real transport, on TCP. The test plays its leader, n1.
type testFollower struct {
	nullFSM
	t        *testing.T
	raft     *raft.Raft
	leader   Network
	address  raft.ServerAddress
	term     uint64
	arrived  atomic.Int32 // messages
	restores atomic.Int32
	busy     sync.Mutex // holds up a restore
}

func (f *testFollower) Restore(io.ReadCloser) error {
	f.restores.Add(1)
	f.busy.Lock()
	defer f.busy.Unlock()
	return nil
}

func newTestFollower(t *testing.T) *testFollower {
	open := func() Network {
		address := fmt.Sprint("127.0.0.1:", testtools.Ports(t, 1)[0])
		network, err := Open(address, Options{ClusterID: strings.Repeat("7", 32), Advertise: address, Timeout: time.Minute, Log: hclog.NewNullLogger()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { network.Close() })
		return network
	}
	network := open()
	f := &testFollower{t: t, leader: open(), address: network.LocalAddr(), term: 2}
	memory := raft.NewInmemStore()
	store := storage.New(memory, memory, raft.NewInmemSnapshotStore(), nil, storage.Options{Exit: func(why string) { t.Error(why) }, Log: hclog.NewNullLogger()})
	var running atomic.Pointer[raft.Raft]
	transport := New(t.Context(), network, Node{
		ID: "n3", Raft: running.Load, SnapshotIdle: time.Minute, CommitLimit: func() uint64 { return math.MaxUint64 },
		HandleHeartbeat: func(uint64, func()) bool { return false },
		Now: func() time.Time { // read for the term of each message
			f.arrived.Add(1)
			return time.Now()
		},
	})
	config := raft.DefaultConfig()
	config.LocalID = "n3"
	config.Logger = hclog.NewNullLogger()
	config.HeartbeatTimeout = time.Hour
	config.ElectionTimeout = time.Hour
	var err error
	if f.raft, err = raft.NewRaft(config, f, store, store, store.Snapshots, transport); err != nil {
		t.Fatal(err)
	}
	running.Store(f.raft)
	t.Cleanup(func() { f.raft.Shutdown().Error() })
	return f
}

func (f *testFollower) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("n1"), Addr: []byte(f.leader.LocalAddr())}
}

func encodedVoters(count int) []byte {
	var c raft.Configuration
	for i := range count {
		id := raft.ServerID(fmt.Sprint("n", i+1))
		c.Servers = append(c.Servers, raft.Server{ID: id, Address: NoAddress(id)})
	}
	return raft.EncodeConfiguration(c)
}

// appendMembers sends one change of the members for each number of voters.
func (f *testFollower) appendMembers(after, commit uint64, voters ...int) {
	q := &raft.AppendEntriesRequest{RPCHeader: f.header(), Term: f.term, PrevLogEntry: after, PrevLogTerm: f.term, LeaderCommitIndex: commit}
	for i, count := range voters {
		q.Entries = append(q.Entries, &raft.Log{Index: after + 1 + uint64(i), Term: f.term, Type: raft.LogConfiguration, Data: encodedVoters(count)})
	}
	var answer raft.AppendEntriesResponse
	if err := f.leader.AppendEntries("n3", f.address, q, &answer); err != nil || !answer.Success {
		f.t.Errorf("the append after %d: %+v, %v", after, answer, err)
	}
}

func (f *testFollower) snapshot(index uint64, voters int) {
	data := strings.Repeat("x", 400_000)
	q := &raft.InstallSnapshotRequest{
		RPCHeader: f.header(), SnapshotVersion: 1, Term: f.term, LastLogIndex: index, LastLogTerm: f.term,
		Configuration: encodedVoters(voters), ConfigurationIndex: index, Size: int64(len(data)),
	}
	var answer raft.InstallSnapshotResponse
	err := f.leader.InstallSnapshot("n3", f.address, q, &answer, strings.NewReader(data))
	if current := f.term == f.raft.CurrentTerm(); err != nil || answer.Success != current {
		f.t.Errorf("snapshot %d: %+v, %v", index, answer, err)
	}
}

// whileInstalling lets a message arrive while Raft restores a snapshot.
func (f *testFollower) whileInstalling(index uint64, voters int, send func()) {
	var senders sync.WaitGroup
	defer senders.Wait()
	f.busy.Lock()
	defer f.busy.Unlock()
	senders.Go(func() { f.snapshot(index, voters) })
	poll.Eventually(f.t, "the restore has begun", func() bool { return f.restores.Load() > 0 })
	before := f.arrived.Load()
	senders.Go(send)
	poll.Eventually(f.t, "the second message has arrived", func() bool { return f.arrived.Load() > before })
}

func TestP9_NoLateMessageUndoesEntries(t *testing.T) {
	type state struct{ voters, applied, restores int }
	for name, c := range map[string]struct {
		send func(*testFollower)
		want state
	}{
		"the first copy of a snapshot comes after the node has caught up": {func(f *testFollower) {
			f.snapshot(10, 3)
			f.appendMembers(10, 12, 4, 5)
			f.snapshot(10, 3)
		}, state{5, 12, 1}},
		"the entries after the snapshot are not applied yet": {func(f *testFollower) {
			f.snapshot(10, 3)
			f.appendMembers(10, 10, 4)
			f.snapshot(10, 3)
		}, state{4, 10, 1}},
		"its own last entry is stored, and not applied yet": {func(f *testFollower) {
			f.appendMembers(0, 1, 2, 3, 4, 5)
			f.snapshot(2, 3)
		}, state{5, 1, 0}},
		"an older snapshot waits behind a newer one": {func(f *testFollower) {
			f.whileInstalling(20, 5, func() { f.snapshot(10, 3) })
		}, state{5, 20, 1}},
		"a newer snapshot waits behind an older one": {func(f *testFollower) {
			f.whileInstalling(10, 3, func() { f.snapshot(20, 5) })
		}, state{5, 20, 2}},
		"an old append waits behind a snapshot": {func(f *testFollower) {
			f.appendMembers(0, 1, 2)
			f.whileInstalling(20, 5, func() { f.appendMembers(1, 1, 3) })
		}, state{5, 20, 1}},
		"a former leader's snapshot": {func(f *testFollower) {
			f.appendMembers(0, 1, 5)
			f.term--
			f.snapshot(10, 3)
		}, state{5, 1, 0}},
		"a divergent log is replaced": {func(f *testFollower) {
			f.appendMembers(0, 1, 3, 3, 2)
			f.term++
			f.snapshot(2, 4)
			f.appendMembers(2, 3, 5)
		}, state{5, 3, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newTestFollower(t)
			c.send(f)
			got := state{len(f.raft.GetConfiguration().Configuration().Servers), int(f.raft.AppliedIndex()), int(f.restores.Load())}
			if got != c.want {
				t.Errorf("got %+v, want %+v", got, c.want)
			}
		})
	}
}

func TestP9_OnlyAVoterThatFollowsTheSenderTakesACallForAnElection(t *testing.T) {
	f := newTestFollower(t)
	call := func() error {
		return f.leader.TimeoutNow("n3", f.address, &raft.TimeoutNowRequest{RPCHeader: f.header()}, new(raft.TimeoutNowResponse))
	}
	if call() == nil {
		t.Error("an empty node has taken it")
	}
	f.appendMembers(0, 1, 2)
	if call() == nil {
		t.Error("a node without a vote has taken it")
	}
	f.appendMembers(1, 2, 3)
	if err := call(); err != nil {
		t.Fatal(err)
	}
	if call() == nil {
		t.Error("a candidate has taken it")
	}
}

func TestACallForAnElectionIsRefusedFromAFormerLeaderOrAtAnUnfitNode(t *testing.T) {
	for name, change := range map[string]func(*scriptedNode){
		"another node leads": func(n *scriptedNode) { n.send(&raft.AppendEntriesRequest{RPCHeader: headerOf("n3"), Term: 3}) },
		"it must not lead":   func(n *scriptedNode) { n.mustNotLead.Store(true) },
		"it has no vote": func(n *scriptedNode) {
			members := raft.DecodeConfiguration(encodedVoters(3))
			members.Servers[0].Suffrage = raft.Nonvoter
			snapshot := snapshotOf(2, 9, 2)
			snapshot.Configuration = raft.EncodeConfiguration(members)
			n.send(snapshot)
		},
		"it is a candidate that knows the leader": func(n *scriptedNode) {
			n.standInVain()
			n.transport.receiver.deliverAndWait(raft.RPC{Command: snapshotOf(2, 9, 2), Reader: strings.NewReader(snapshotData)})
		},
	} {
		withFollower(t, func(t *testing.T, n *scriptedNode) {
			change(n)
			if answer := <-n.send(&raft.TimeoutNowRequest{RPCHeader: headerOf("n2")}); answer.Error == nil {
				t.Errorf("%s: the call was taken", name)
			}
		})
	}
}

func TestP9_NoEntriesReachANodeThatBecameACandidateJustBeforeACall(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		n.transport.receiver.node.RefusesHandOver = func() bool { // the last check
			time.Sleep(5 * time.Minute)
			return false
		}
		n.abstain()
		<-n.send(&raft.TimeoutNowRequest{RPCHeader: headerOf("n2")})
		expect(t, "the state", n.raft.State(), raft.Candidate)

		n.hold(appendOf(2, 2, 2, 2))
	})
}

func TestMessagesFlowAgainOnceACalledElectionHasBegun(t *testing.T) {
	withFollower(t, func(t *testing.T, n *scriptedNode) {
		onSend(n, func(raft.ServerID, *raft.RequestVoteRequest, *raft.RequestVoteResponse) error { return io.EOF })
		expect(t, "the call", (<-n.send(&raft.TimeoutNowRequest{RPCHeader: headerOf("n2")})).Error, nil)
		elapse(time.Second)
		n.wantSuccess(n.send(appendOf(4, 2, 2, 4)))
	})
}
