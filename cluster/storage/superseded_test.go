package storage

import (
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

func TestP9_ASnapshotFailsIfANewerOneHasOvertakenIt(t *testing.T) {
	files, err := openSnapshots(t.TempDir(), hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	store := &newestSnapshot{SnapshotStore: files}
	begin := func(index uint64) raft.SnapshotSink {
		sink, err := store.Create(1, index, 1, raft.Configuration{}, 1, nil)
		if err != nil {
			t.Fatal(err)
		}
		return sink
	}
	own, received := begin(10), begin(20)
	if err := received.Close(); err != nil {
		t.Fatal(err)
	}
	_, data, err := store.Open(received.ID())
	if err != nil {
		t.Fatal(err)
	}
	data.Close()
	if own.Close() == nil {
		t.Error("Raft would take snapshot 10 for the newest")
	}
	if err := begin(20).Close(); err != nil {
		t.Errorf("the next snapshot: %v", err)
	}
}
