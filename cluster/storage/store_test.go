package storage

import (
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/scripts/testkit/bubble"
)

// storeOn makes a Store with all its layers on a log. exited is why it has ended the process.
func storeOn(logs raft.LogStore) (s *Store, exited *string) {
	exited = new(string)
	o := Options{Exit: func(why string) { *exited = why }, Log: hclog.NewNullLogger(), DiskFull: newGauge()}
	return New(logs, raft.NewInmemStore(), raft.NewInmemSnapshotStore(), nil, o), exited
}

func newHeldLog() *heldLog { return &heldLog{raft.NewInmemStore(), make(chan error, 1)} }

func TestP9_WhichFailedAppendsEndTheProcess(t *testing.T) {
	full := pathError("write", syscall.ENOSPC)
	for name, c := range map[string]struct {
		kind                raft.LogType
		err                 error
		truncated, replaced bool // the end of the log, before
		wantExit            bool
	}{
		"a full disk":           {err: full},
		"a failed flush":        {err: pathError("sync", syscall.ENOSPC), wantExit: true},
		"a failed disk":         {err: pathError("write", syscall.EIO), wantExit: true},
		"new members":           {kind: raft.LogConfiguration, err: full, wantExit: true},
		"behind a deleted end":  {err: full, truncated: true, wantExit: true},
		"behind a replaced end": {err: full, truncated: true, replaced: true},
	} {
		t.Run(name, func(t *testing.T) {
			h := newHeldLog()
			must(t, h.InmemStore.StoreLogs(ticks(t, 1, 1)))
			s, exited := storeOn(h)
			if c.truncated {
				must(t, s.DeleteRange(2, 2))
			}
			if c.replaced {
				h.leave <- nil
				must(t, s.StoreLog(entryOf(2, 2)))
			}
			last, _ := s.LastIndex()
			h.leave <- c.err
			err := s.StoreLog(&raft.Log{Index: last + 1, Term: 2, Type: c.kind})
			if !errors.Is(err, c.err) || (*exited != "") != c.wantExit {
				t.Errorf("got %v and exit %q, want %v and an exit: %t", err, *exited, c.err, c.wantExit)
			}
		})
	}
}

func TestP9_AStoreOnAFailedDiskTakesNoEntry(t *testing.T) {
	s, _ := storeOn(raft.NewInmemStore())
	s.disk.failAndExit("test", errInjected)
	wantError(t, s.StoreLog(entryOf(1, 1)), errInjected.Error())
}

func TestP9_WhatWaitsForABackgroundWriteFailsWithIt(t *testing.T) {
	for name, call := range map[string]func(*Store) error{
		"applying":                  func(s *Store) error { return s.WaitDurable(2, func(_, _ uint64) bool { return false }) },
		"deleting the entry before": func(s *Store) error { return s.DeleteRange(1, 1) },
		"closing":                   (*Store).Close,
		"a snapshot": func(s *Store) error {
			_, err := s.Snapshots.Create(1, 2, ledTerm, raft.Configuration{}, 1, nil)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				h := newHeldLog()
				s, _ := storeOn(h)
				must(t, s.SetUint64([]byte(termKey), ledTerm))
				s.Lead(ledTerm)
				must(t, s.StoreLog(entryOf(2, ledTerm)))
				time.AfterFunc(time.Second, func() { h.leave <- errInjected })

				wantError(t, call(s), "entry 2 is not in this node's log")
				if s.enqueue([]*raft.Log{entryOf(3, ledTerm)}) {
					t.Error("an entry was queued behind the failed write")
				}
			})
		})
	}
}

func TestP9_AVoteThatCannotBeWrittenOrReadEndsTheProcess(t *testing.T) {
	key := []byte("LastVoteTerm")
	s, exited := storeOn(raft.NewInmemStore())
	values := &checksumStore{refusing{errInjected}, s.disk}
	if err := values.SetUint64(key, 1); err == nil || *exited == "" {
		t.Errorf("a failed write: got %v and exit %q", err, *exited)
	}

	s, exited = storeOn(raft.NewInmemStore())
	values = &checksumStore{raft.NewInmemStore(), s.disk}
	must(t, values.Set(key, make([]byte, 9)))
	if _, err := values.GetUint64(key); err == nil || *exited == "" {
		t.Errorf("a number of 9 bytes: got %v and exit %q", err, *exited)
	}
}
