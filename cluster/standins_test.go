package cluster

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/bubble"
)

func openAlone(t *testing.T, logs raft.LogStore, stable raft.StableStore) (*Node, error) {
	_, trans := raft.NewInmemTransport("n1")
	cfg := DefaultConfig()
	cfg.SmallTokens = true // fake time begins in 2000, which counts as a clock that is not set
	cfg.Name = "n1"
	cfg.HTTPAddr = "n1:80"
	cfg.RaftAddr = "n1"
	cfg.Exit = func(why string) { t.Error(why) }
	return OpenOn(cfg, StandIns{ID: "id1", ClusterID: "c1", Voters: map[string]string{"id1": "n1"}, Logs: logs, Stable: stable, Snapshots: raft.NewInmemSnapshotStore(), Transport: trans})
}

func TestP9_ANodeOnStandInsChecksItsStoredLog(t *testing.T) {
	store := raft.NewInmemStore()
	if err := errors.Join(store.SetUint64([]byte("CurrentTerm"), 2), store.StoreLog(&raft.Log{Index: 1, Term: 3, Type: raft.LogNoop})); err != nil {
		t.Fatal(err)
	}
	n, err := openAlone(t, store, store)
	if err == nil {
		n.Close()
	}
	if err == nil || !strings.Contains(err.Error(), "of term 3") {
		t.Errorf("got %v, want a refusal of the entry of term 3", err)
	}
}

// voteOrder reports the keys of a vote in the order of their writes.
type voteOrder struct {
	raft.StableStore
	keys chan string
}

func (s voteOrder) note(key []byte) {
	if strings.HasPrefix(string(key), "LastVote") {
		s.keys <- string(key)
	}
}

func (s voteOrder) Set(key, value []byte) error {
	s.note(key)
	return s.StableStore.Set(key, value)
}

func (s voteOrder) SetUint64(key []byte, value uint64) error {
	s.note(key)
	return s.StableStore.SetUint64(key, value)
}

func TestP9_ANodeStoresTheCandidateOfAVoteBeforeItsTerm(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		store := raft.NewInmemStore()
		votes := voteOrder{store, make(chan string, 2)}
		n, err := openAlone(t, store, votes)
		if err != nil {
			t.Fatal(err)
		}
		defer n.Close()
		time.Sleep(10 * time.Second)
		if len(votes.keys) != 2 || <-votes.keys != "LastVoteCand" {
			t.Error("the node has not stored one vote, candidate first")
		}
	})
}
