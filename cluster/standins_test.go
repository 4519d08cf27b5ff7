package cluster

import (
	"errors"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

func TestP9_ANodeOnStandInsChecksItsStoredLog(t *testing.T) {
	store := raft.NewInmemStore()
	if err := errors.Join(store.SetUint64([]byte("CurrentTerm"), 2), store.StoreLog(&raft.Log{Index: 1, Term: 3, Type: raft.LogNoop})); err != nil {
		t.Fatal(err)
	}
	_, trans := raft.NewInmemTransport("n1")
	cfg := DefaultConfig()
	cfg.Name, cfg.HTTPAddr, cfg.RaftAddr = "n1", "n1:80", "n1"
	cfg.Exit = func(why string) { t.Error(why) }
	n, err := OpenOn(cfg, StandIns{ID: "id1", ClusterID: "c1", Logs: store, Stable: store, Snapshots: raft.NewInmemSnapshotStore(), Transport: trans})
	if err == nil {
		n.Close()
	}
	if err == nil || !strings.Contains(err.Error(), "of term 3") {
		t.Errorf("got %v, want a refusal of the entry of term 3", err)
	}
}
