package transport

import (
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster/storage"
	"fencepost/scripts/testkit/poll"
)

type nullFSM struct{}

func (nullFSM) Apply(*raft.Log) any                 { return nil }
func (nullFSM) Snapshot() (raft.FSMSnapshot, error) { return nil, io.EOF }
func (nullFSM) Restore(io.ReadCloser) error         { return nil }

type lateVote struct {
	Network
	hold chan struct{} // a send returns once a granted vote is held, and closing delivers the votes; nil: none is held
}

func (l lateVote) RequestVote(id raft.ServerID, to raft.ServerAddress, a *raft.RequestVoteRequest, r *raft.RequestVoteResponse) error {
	err := l.Network.RequestVote(id, to, a, r)
	if l.hold != nil && r.Granted {
		<-l.hold
		<-l.hold
	}
	return err
}

// attacked makes one real Raft on a real NetworkTransport; N and F are scripted.
func attacked(t *testing.T, hold chan struct{}) (r *raft.Raft, o *storage.Store, n *raft.NetworkTransport, lAddr raft.ServerAddress) {
	mk := func() *raft.NetworkTransport {
		tr, err := raft.NewTCPTransportWithConfig("127.0.0.1:0", nil, &raft.NetworkTransportConfig{MaxPool: 3, Timeout: time.Minute, MaxRPCsInFlight: 1, Logger: hclog.NewNullLogger()})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { tr.Close() })
		return tr
	}
	lt, nt, ft := mk(), mk(), mk()
	for id, p := range map[string]*raft.NetworkTransport{"N": nt, "F": ft} {
		own := raft.RPCHeader{ID: []byte(id)}
		go func() {
			for rpc := range p.Consumer() {
				switch c := rpc.Command.(type) {
				case *raft.AppendEntriesRequest:
					rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: own, Term: c.Term, Success: true, LastLog: c.PrevLogEntry + uint64(len(c.Entries))}, nil)
				case *raft.RequestVoteRequest:
					rpc.Respond(&raft.RequestVoteResponse{RPCHeader: own, Term: c.Term, Granted: true}, nil)
				case *raft.RequestPreVoteRequest:
					rpc.Respond(&raft.RequestPreVoteResponse{RPCHeader: own, Term: c.Term, Granted: true}, nil)
				}
			}
		}()
	}
	mem, snaps := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
	o = storage.New(mem, mem, snaps, nil, storage.Options{Exit: func(why string) { t.Error(why) }, Log: hclog.NewNullLogger()})
	c := raft.DefaultConfig()
	c.LocalID, c.Logger = "L", hclog.NewNullLogger()
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = time.Second, time.Second, time.Second
	conf := raft.Configuration{Servers: []raft.Server{{ID: "L", Address: lt.LocalAddr()}, {ID: "N", Address: nt.LocalAddr()}, {ID: "F", Address: ft.LocalAddr()}}}
	if err := raft.BootstrapCluster(c, o, o, snaps, lt, conf); err != nil {
		t.Fatal(err)
	}
	var at atomic.Pointer[raft.Raft]
	follows := func() bool { return at.Load() != nil && at.Load().State() == raft.Follower }
	transport := New(t.Context(), lateVote{lt, hold}, Node{
		ID: "L", Raft: at.Load, Now: time.Now, CommitLimit: o.CommitLimit,
		Leads:           func(uint64, raft.ServerID) bool { return false },
		HandleHeartbeat: func(term uint64, handle func()) bool { return o.HandleHeartbeat(term, follows, handle) },
	})
	r, err := raft.NewRaft(c, nullFSM{}, o, o, snaps, transport)
	at.Store(r)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Shutdown().Error() })
	return r, o, nt, lt.LocalAddr()
}

func header(n *raft.NetworkTransport) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: 3, ID: []byte("N"), Addr: n.EncodePeer("N", n.LocalAddr())}
}

// An old leader's loop, idle when the new leader's heartbeat raises the term, stamps the
// next command with the NEW term; the new leader's own entry there counts as a duplicate.
func TestP9_AHeartbeatDoesNotRaiseTheTermUnderALeader(t *testing.T) {
	r, o, n, l := attacked(t, nil)
	poll.Eventually(t, "L leads", func() bool { return r.State() == raft.Leader && r.Barrier(time.Second).Error() == nil })
	old := r.CurrentTerm()
	o.Lead(old)
	base := r.LastIndex()
	var prev raft.Log
	o.GetLog(base, &prev)
	var resp raft.AppendEntriesResponse
	if err := n.AppendEntries("L", l, &raft.AppendEntriesRequest{RPCHeader: header(n), Term: old + 1}, &resp); err != nil {
		t.Fatalf("the heartbeat did not arrive: %v", err)
	}
	f := r.Apply([]byte("never committed"), time.Second)
	poll.Eventually(t, "the command is dispatched, or refused", func() bool { return r.LastIndex() > base || f.Error() != nil })
	var got raft.Log
	o.GetLog(base+1, &got)
	t.Logf("L led term %d; its log at %d: term %d %v %q", old, base+1, got.Term, got.Type, got.Data)
	// What N, elected in old+1, has at base+1 and base+2.
	req := &raft.AppendEntriesRequest{RPCHeader: header(n), Term: old + 1, PrevLogEntry: base, PrevLogTerm: prev.Term, LeaderCommitIndex: base + 1,
		Entries: []*raft.Log{{Index: base + 1, Term: old + 1, Type: raft.LogCommand, Data: []byte("answered by N")}}}
	if err := n.AppendEntries("L", l, req, &resp); err != nil {
		t.Fatal(err)
	}
	got = raft.Log{}
	o.GetLog(base+1, &got)
	if !resp.Success {
		t.Fatalf("L refused N's entry: %+v", resp)
	}
	if string(got.Data) != "answered by N" {
		t.Errorf("DIVERGED: L acknowledged N's entry %d of term %d, and has and applies %q instead", base+1, old+1, got.Data)
	}
}

// A candidate whose granted vote is on the way when a later leader's heartbeat raises the
// term leads in a term in which nobody voted for it.
func TestP1_ALateVoteMakesNoSecondLeaderOfATerm(t *testing.T) {
	hold := make(chan struct{})
	r, o, n, l := attacked(t, hold)
	base := r.LastIndex()
	select {
	case hold <- struct{}{}:
	case <-time.After(time.Minute):
		t.Fatal("L was never granted a vote")
	}
	termOfN := r.CurrentTerm() + 100 // beyond any election that L starts meanwhile
	var resp raft.AppendEntriesResponse
	err := n.AppendEntries("L", l, &raft.AppendEntriesRequest{RPCHeader: header(n), Term: termOfN}, &resp)
	close(hold)
	if err != nil || !resp.Success || resp.Term != termOfN {
		t.Fatalf("the heartbeat did not raise the term to %d: %+v, %v", termOfN, resp, err)
	}
	// N stays silent, so L leads sooner or later. Its first entry tells in which term.
	var first raft.Log
	poll.Eventually(t, "L leads", func() bool { return o.GetLog(base+1, &first) == nil })
	if first.Term <= termOfN {
		t.Errorf("TWO LEADERS: L leads term %d, and N term %d", first.Term, termOfN)
	}
}
