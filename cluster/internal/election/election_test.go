package election

import (
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/bubble"
)

var errCrashed = errors.New("the machine has crashed")

// crashingStore takes so many writes, and no more.
type crashingStore struct {
	*raft.InmemStore
	left int
}

func (s *crashingStore) write(do func() error) error {
	if s.left == 0 {
		return errCrashed
	}
	s.left--
	return do()
}

func (s *crashingStore) Set(key, value []byte) error {
	return s.write(func() error { return s.InmemStore.Set(key, value) })
}

func (s *crashingStore) SetUint64(key []byte, value uint64) error {
	return s.write(func() error { return s.InmemStore.SetUint64(key, value) })
}

func (s *crashingStore) StoreLog(l *raft.Log) error {
	return s.write(func() error { return s.InmemStore.StoreLog(l) })
}

func config() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = "voter"
	c.Logger = hclog.NewNullLogger()
	return c
}

func bootstrap(store *crashingStore) error {
	members := raft.Configuration{Servers: []raft.Server{{ID: "voter", Address: "voter"}, {ID: "a", Address: "a"}, {ID: "b", Address: "b"}}}
	return Bootstrap(config(), store, store, raft.NewInmemSnapshotStore(), nil, members)
}

// askForVote starts a Raft that crashes after so many writes, and asks it once.
func askForVote(t *testing.T, disk *raft.InmemStore, writes int, candidate string, term, lastIndex uint64) (granted bool) {
	_, voter := raft.NewInmemTransport("voter")
	store := &crashingStore{disk, 1 + writes} // Raft stores its term when it starts
	r, err := raft.NewRaft(config(), new(raft.MockFSM), disk, CrashSafeVotes(store), raft.NewInmemSnapshotStore(), voter)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Shutdown().Error() }()
	_, caller := raft.NewInmemTransport("caller")
	caller.Connect("voter", voter)
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(candidate), Addr: []byte(candidate)}
	var vote raft.RequestVoteResponse
	if err := caller.RequestVote("voter", "voter", &raft.RequestVoteRequest{RPCHeader: header, Term: term, LastLogTerm: 1, LastLogIndex: lastIndex}, &vote); err != nil {
		t.Fatal(err)
	}
	return vote.Granted
}

func TestP9_ACrashDuringAVoteElectsNoCandidateThatLacksEntries(t *testing.T) {
	const wholeVote = 3 // writes
	for writes := 1; writes <= wholeVote; writes++ {
		bubble.Test(t, func(t *testing.T) {
			disk := raft.NewInmemStore()
			if err := bootstrap(&crashingStore{disk, 2}); err != nil || !askForVote(t, disk, wholeVote, "a", 2, 1) {
				t.Fatal("no vote for a:", err)
			}
			if err := disk.StoreLog(&raft.Log{Index: 2, Term: 1}); err != nil {
				t.Fatal(err)
			}

			votedForB := askForVote(t, disk, writes, "b", 3, 2)

			if votedForB != (writes == wholeVote) {
				t.Errorf("after %d writes, the vote was granted: %v", writes, votedForB)
			}
			if askForVote(t, disk, wholeVote, "a", 3, 1) {
				t.Errorf("after %d writes and a restart, a candidate without entry 2 gets the vote", writes)
			}
			if votedForB && askForVote(t, disk, wholeVote, "a", 3, 2) {
				t.Error("after a restart, the node votes twice in a term")
			}
		})
	}
}

func TestABootstrapIsFinishedAfterACrash(t *testing.T) {
	for writes := range 3 {
		disk := raft.NewInmemStore()
		if err := bootstrap(&crashingStore{disk, writes}); (err == nil) != (writes == 2) {
			t.Fatalf("with a crash after %d writes: %v", writes, err)
		}
		err := bootstrap(&crashingStore{disk, 2})
		if last, _ := disk.LastIndex(); err != nil || last != 1 {
			t.Errorf("after %d writes and a restart, the log ends at %d: %v", writes, last, err)
		}
	}
}

func TestANodeThatIsCutOffKeepsItsTimeouts(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		disk := raft.NewInmemStore()
		if err := bootstrap(&crashingStore{disk, 2}); err != nil {
			t.Fatal(err)
		}
		_, alone := raft.NewInmemTransport("voter")
		r, err := raft.NewRaft(config(), new(raft.MockFSM), disk, disk, raft.NewInmemSnapshotStore(), alone)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = r.Shutdown().Error() }()
		want := r.ReloadableConfig()
		go NewBackoff(r).Run(t.Context())
		time.Sleep(time.Minute)
		if got := r.ReloadableConfig(); got != want || r.State() != raft.Candidate {
			t.Errorf("the %s has %+v, want %+v", r.State(), got, want)
		}
	})
}
