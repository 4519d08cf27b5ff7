package storage

import (
	"sync"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
)

// What replaces a deleted end of the log finds no room. Raft would go on as if it
// had what was deleted: so the process ends.
func TestP9_NoRoomForWhatReplacesTheEndOfTheLog(t *testing.T) {
	logs := raft.NewInmemStore()
	if err := logs.StoreLogs(manyEntries(1, 20, 1)); err != nil {
		t.Fatal(err)
	}
	store := &failingStore{InmemStore: logs}
	s := watchStore(store, store)
	var ended string
	s.failAndExit = func(what string, _ error) { ended = what }
	store.fails(pathError("write", syscall.ENOSPC))
	if err := s.StoreLogs(manyEntries(21, 1, 2)); err == nil || ended != "" {
		t.Fatalf("an append without room: %v, ended %q", err, ended)
	}
	if err := s.DeleteRange(1, 5); err != nil {
		t.Fatal(err)
	}
	if err := s.StoreLogs(manyEntries(21, 1, 2)); err == nil || ended != "" {
		t.Fatalf("after a compaction: %v, ended %q", err, ended)
	}
	if err := s.DeleteRange(16, 20); err != nil {
		t.Fatal(err)
	}
	if err := s.StoreLogs(manyEntries(16, 1, 2)); err == nil || ended == "" {
		t.Fatalf("%v, ended %q", err, ended)
	}
}

// The term cannot be written: Raft would panic, and instead the process ends with
// the reason. A vote that finds no room is only not given.
func TestP9_NoRoomForTheTerm(t *testing.T) {
	for key, ends := range map[string]bool{"CurrentTerm": true, "LastVoteTerm": false} {
		var ended string
		s := &checksumStore{refusing{pathError("write", syscall.ENOSPC)}, newDisk(hclog.NewNullLogger(), newGauge(), func(why string) { ended = why })}
		if err := s.SetUint64([]byte(key), 7); err == nil || (ended != "") != ends {
			t.Errorf("%s: %v, ended %q", key, err, ended)
		}
	}
}

// failingStore is a store in memory whose writes of entries fail with err.
type failingStore struct {
	*raft.InmemStore
	mu  sync.Mutex // guards err
	err error      // nil: they succeed
}

func (s *failingStore) fails(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
}

func (s *failingStore) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s *failingStore) StoreLogs(logs []*raft.Log) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return s.err
	}
	return s.InmemStore.StoreLogs(logs)
}

func newGauge() prometheus.Gauge { return prometheus.NewGauge(prometheus.GaugeOpts{Name: "disk_full"}) }

// refusing is a store that can write nothing.
type refusing struct{ err error }

func (r refusing) Set([]byte, []byte) error { return r.err }

func (r refusing) Get([]byte) ([]byte, error) { return nil, nil }

func (r refusing) SetUint64([]byte, uint64) error { return r.err }

func (r refusing) GetUint64([]byte) (uint64, error) { return 0, nil }
