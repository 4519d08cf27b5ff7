package transport

import (
	"errors"
	"fmt"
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

// electLeader starts two nodes, and returns the leader's transport and the other node.
func electLeader(t *testing.T, second raft.ServerSuffrage) (*Transport, raft.Server) {
	var members raft.Configuration
	var networks []*raft.InmemTransport
	for i, suffrage := range []raft.ServerSuffrage{raft.Voter, second} {
		address, network := raft.NewInmemTransport(raft.ServerAddress(fmt.Sprint("n", i)))
		networks = append(networks, network)
		members.Servers = append(members.Servers, raft.Server{ID: raft.ServerID(address), Address: address, Suffrage: suffrage})
	}
	var transports []*Transport
	for i, own := range members.Servers {
		networks[i].Connect(networks[1-i].LocalAddr(), networks[1-i])
		var running atomic.Pointer[raft.Raft]
		transport := New(t.Context(), networks[i], Node{
			ID: own.ID, Raft: running.Load, Now: time.Now, CommitLimit: func() uint64 { return math.MaxUint64 },
			Leads: func(uint64, raft.ServerID) bool { return false },
		})
		config := raft.DefaultConfig()
		config.LocalID = own.ID
		config.Logger = hclog.NewNullLogger()
		store := raft.NewInmemStore()
		r, err := raft.NewRaft(config, nullFSM{}, store, store, raft.NewInmemSnapshotStore(), transport)
		if err != nil {
			t.Fatal(err)
		}
		running.Store(r)
		t.Cleanup(func() { r.Shutdown().Error() })
		transports = append(transports, transport)
	}
	if err := transports[0].node.Raft().BootstrapCluster(members).Error(); err != nil {
		t.Fatal(err)
	}
	<-transports[0].node.Raft().LeaderCh()
	time.Sleep(time.Second)
	synctest.Wait()
	return transports[0], members.Servers[1]
}

func TestALeaderThatWakesAfterItsFollowersTimeoutsSendsNothing(t *testing.T) {
	timeout := raft.DefaultConfig().HeartbeatTimeout
	for _, c := range []struct {
		other raft.ServerSuffrage
		pause time.Duration
		want  error
	}{
		{raft.Voter, 3 * timeout, raft.ErrLeadershipLost},
		{raft.Voter, timeout, nil},
		{raft.Nonvoter, 3 * timeout, nil},
	} {
		bubble.Test(t, func(t *testing.T) {
			leader, other := electLeader(t, c.other)
			leader.router.quorum.mu.Lock()
			leader.router.quorum.lastAcceptedAt = time.Now().Add(-c.pause)
			leader.router.quorum.mu.Unlock()

			heartbeat := &raft.AppendEntriesRequest{RPCHeader: leader.router.headerWith(nil), Term: leader.node.Raft().CurrentTerm()}
			got := leader.AppendEntries(other.ID, other.Address, heartbeat, new(raft.AppendEntriesResponse))
			if !errors.Is(got, c.want) {
				t.Errorf("to a %s after %s: got %v, want %v", c.other, c.pause, got, c.want)
			}
		})
	}
}

func TestALeaderThatHasSteppedDownSendsNothing(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		leader, other := electLeader(t, raft.Voter)
		r := leader.node.Raft()
		term := r.CurrentTerm()
		leader.router.Network.(*raft.InmemTransport).DisconnectAll()
		<-r.LeaderCh()

		entries := &raft.AppendEntriesRequest{Term: term, PrevLogEntry: 1}
		snapshot := &raft.InstallSnapshotRequest{Term: term}
		for kind, err := range map[string]error{
			"append":           leader.AppendEntries(other.ID, other.Address, entries, new(raft.AppendEntriesResponse)),
			"pipelined append": pipelineTarget{leader, other.ID, other.Address}.Append(entries, new(raft.AppendEntriesResponse), false),
			"snapshot":         leader.InstallSnapshot(other.ID, other.Address, snapshot, new(raft.InstallSnapshotResponse), strings.NewReader("")),
		} {
			if !errors.Is(err, raft.ErrLeadershipLost) {
				t.Errorf("%s: got %v, want it suppressed", kind, err)
			}
		}
	})
}

// A replication goroutine stalls in a read of the log, while n3 takes over and replaces the last two entries.
func TestP9_ADeposedLeaderSendsNothingOfItsSuccessorsLog(t *testing.T) {
	for name, stallAt := range map[string]uint64{
		"entries of a later term":          3,
		"an old entry joined to a new one": 4,
	} {
		t.Run(name, func(t *testing.T) {
			withNode(t, func(t *testing.T, n *scriptedNode) {
				n.lead() // in term 2, with entry 2
				onSend(n, loseEntries)
				n.raft.Apply([]byte("a grant that is never committed"), 0)
				n.raft.Apply(nil, 0)
				synctest.Wait()
				resume := n.log.stallRead(stallAt)
				time.Sleep(30 * time.Second)

				successor := appendOf(3, 2, 2, 3, 3)
				successor.ID = []byte("n3")
				n.wantSuccess(n.send(successor))
				n.takeSent()
				if !resume() {
					t.Fatal("no read has stalled")
				}

				if sent := len(n.takeSent()); sent > 0 {
					t.Errorf("the deposed leader has sent %d appends", sent)
				}
			})
		})
	}
}

// The follower has entry 2 of term 2. A released leader of term 3 has been replaced by that of term 4.
func TestP9_AFollowerRefusesWhatADeposedLeaderHasReadFromItsSuccessorsLog(t *testing.T) {
	for name, message := range map[string]any{
		"entries of a later term":                   appendOf(3, 2, 2, 4, 4),
		"an old entry joined to a new one":          appendOf(3, 2, 2, 3, 4),
		"an old entry joined to an inherited one":   appendOf(3, 2, 2, 3, 2),
		"the question that comes before a snapshot": appendOf(3, 9, 4),
		"a snapshot of a later term":                snapshotOf(3, 9, 4),
	} {
		t.Run(name, func(t *testing.T) {
			withNode(t, func(t *testing.T, n *scriptedNode) {
				n.wantSuccess(n.send(appendOf(3, 1, 1, 2)))

				if answer := <-n.send(message); !errors.Is(answer.Error, errForeignEntries) {
					t.Errorf("got %+v", answer)
				}
				if last := n.raft.LastIndex(); last != 2 {
					t.Errorf("the log ends at %d, want 2", last)
				}
				n.wantRefusal(n.send(appendOf(4, 4, 4))) // a success would commit the old entry 3
				n.wantSuccess(n.send(appendOf(4, 2, 2, 4, 4)))
			})
		})
	}
}

// Otherwise the library would read the data as the connection's next message.
func TestARefusedSnapshotIsReadToItsEnd(t *testing.T) {
	own := snapshotOf(2, 9, 2)
	own.ID = []byte("n1")
	for _, snapshot := range []*raft.InstallSnapshotRequest{snapshotOf(2, 9, 3), snapshotOf(math.MaxUint64, 9, 2), own} {
		withNode(t, func(t *testing.T, n *scriptedNode) {
			data := strings.NewReader(snapshotData)
			answer := <-n.sendWith(snapshot, data)
			if answer.Error == nil || data.Len() > 0 {
				t.Errorf("term %d from %s: got %+v, with %d bytes unread", snapshot.Term, snapshot.ID, answer, data.Len())
			}
		})
	}
}

func TestP9_ALeaderThatIsElectedAgainSendsNothingOfItsFormerTerm(t *testing.T) {
	withLeader(t, func(t *testing.T, n *scriptedNode) {
		n.depose()
		elapse(5 * time.Minute)
		expect(t, "leads term 4", n.leads(4, "n2"), true)

		expect(t, "an append", errorOf(n.appendTo("n4", appendOf(2, 2, 2))), raft.ErrLeadershipLost)
		expect(t, "a read", n.transport.ConfirmLeader(t.Context(), 2), raft.ErrLeadershipLost)
	})
}
