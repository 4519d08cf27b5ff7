package storage

import (
	"path/filepath"
	"testing"
	"time"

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
	time.Sleep(time.Millisecond) // Raft names a snapshot by its term, its index and the current millisecond
	if err := begin(20).Close(); err != nil {
		t.Errorf("the next snapshot: %v", err)
	}
}

// install stores a snapshot of term 2 and opens it, as Raft does with one from the leader.
func install(t *testing.T, s *Store, index uint64) {
	t.Helper()
	sink, err := s.Snapshots.Create(1, index, 2, raft.Configuration{}, 1, nil)
	must(t, err)
	must(t, sink.Close())
	_, data, err := s.Snapshots.Open(sink.ID())
	must(t, err)
	must(t, data.Close())
}

func TestP9_ALogThatASnapshotContradictsIsDropped(t *testing.T) {
	for name, c := range map[string]struct {
		terms           []uint64
		next, wantFirst uint64
	}{
		"contradicted":           {[]uint64{1, 1, 1}, 4, 4},
		"confirmed":              {[]uint64{1, 1, 2}, 4, 1},
		"repaired by the append": {[]uint64{1, 1, 1}, 3, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s, _ := storeOn(raft.NewInmemStore())
			must(t, s.StoreLogs(ticks(t, c.terms...)))
			install(t, s, 1)
			install(t, s, 3)
			must(t, s.StoreLogs(nil))
			must(t, s.StoreLogs([]*raft.Log{entryOf(c.next, 2)}))
			if got, _ := s.FirstIndex(); got != c.wantFirst {
				t.Errorf("the log begins at %d, want %d", got, c.wantFirst)
			}
		})
	}
}

type undeletable struct{ raft.LogStore }

func (undeletable) DeleteRange(_, _ uint64) error { return errInjected }

func TestP9_AContradictedLogThatCannotBeDroppedIsNotContinued(t *testing.T) {
	s, _ := storeOn(undeletable{raft.NewInmemStore()})
	must(t, s.StoreLogs(ticks(t, 1, 1, 1)))
	install(t, s, 3)
	wantError(t, s.StoreLogs([]*raft.Log{entryOf(4, 2)}), "supersedes")

	install(t, s, 9) // beyond the log, so nothing is deleted here
	must(t, s.StoreLogs([]*raft.Log{entryOf(10, 2)}))
}

func TestP9_OpeningAnOlderSnapshotDoesNotMakeItTheNewest(t *testing.T) {
	dir := snapshotsOnly(t, 7, 8)
	files, err := openSnapshots(dir, hclog.NewNullLogger())
	must(t, err)
	store := &newestSnapshot{SnapshotStore: files}
	for _, pattern := range []string{"snapshots/2-8-*", "snapshots/2-7-*"} {
		_, data, err := store.Open(filepath.Base(one(t, dir, pattern)))
		must(t, err)
		must(t, data.Close())
	}
	if got := store.opened.Load().Index; got != 8 {
		t.Errorf("the newest is %d, want 8", got)
	}
}
