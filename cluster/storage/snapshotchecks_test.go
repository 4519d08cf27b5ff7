package storage

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	"fencepost/fsm/fsmpb"
)

// snapshotsOnly makes a directory with snapshots of these entries of term 2, and no log.
func snapshotsOnly(t *testing.T, indexes ...uint64) string {
	t.Helper()
	dir := t.TempDir()
	files, err := openSnapshots(dir, hclog.NewNullLogger())
	must(t, err)
	for _, index := range indexes {
		snapshot(t, &Store{Snapshots: files}, index)
	}
	return dir
}

func TestP9_EachPartOfASnapshotIsChecked(t *testing.T) {
	for name, c := range map[string]struct {
		file, from, to string
		sealed         bool // meta.json has its checksum
	}{
		"id":      {"meta.json", `"ID":"2`, `"ID":"3`, false},
		"index":   {"meta.json", `"Index":7`, `"Index":8`, false},
		"term":    {"meta.json", `"Term":2`, `"Term":3`, false},
		"members": {"meta.json", `"ConfigurationIndex":1`, `"ConfigurationIndex":2`, true},
		"size":    {"meta.json", `"Size":`, `"Size":1`, false},
		"state":   {"state.bin", "FENCEPOST", "FENCEPAST", true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := snapshotsOnly(t, 7)
			path := one(t, dir, "snapshots/*/"+c.file)
			b, err := os.ReadFile(path)
			must(t, err)
			must(t, os.WriteFile(path, bytes.Replace(b, []byte(c.from), []byte(c.to), 1), 0o600))
			if !c.sealed {
				must(t, os.Remove(one(t, dir, "snapshots/*/"+metaChecksumFile)))
			}
			if got, err := NewestSnapshot(dir, "c"); err != nil || got.Index != 0 || len(got.damaged) != 1 {
				t.Errorf("got %+v, %v, want only a damaged snapshot", got, err)
			}
		})
	}
}

func TestP9_OnlyFinishedSnapshotsCount(t *testing.T) {
	dir := snapshotsOnly(t, 7, 8)
	unfinished := filepath.Join(dir, "snapshots", "2-9-1"+unfinishedSuffix)
	must(t, os.Mkdir(unfinished, 0o700))
	must(t, os.WriteFile(filepath.Join(dir, "snapshots", "notes"), nil, 0o600))
	if got, err := NewestSnapshot(dir, "c"); err != nil || got.Index != 8 {
		t.Errorf("got %+v, %v, want snapshot 8", got, err)
	}

	_, err := openSnapshots(dir, hclog.NewNullLogger())
	must(t, err)
	if _, err := os.Stat(unfinished); err == nil {
		t.Error("a start has left the unfinished snapshot")
	}

	must(t, os.Mkdir(filepath.Join(dir, "snapshots", "2-7-1.copy"), 0o700))
	_, err = NewestSnapshot(dir, "c")
	wantError(t, err, "is no snapshot")
}

// What cannot be read may be whole, so it is neither deleted nor a reason to wipe.
func TestP9_AnUnreadableSnapshotIsNotTakenForDamaged(t *testing.T) {
	for _, pattern := range []string{"snapshots", "snapshots/*/meta.json", "snapshots/*/state.bin"} {
		dir := snapshotsOnly(t, 7)
		path := one(t, dir, pattern)
		must(t, os.RemoveAll(path))
		must(t, os.Symlink(path, path)) // a loop, which root cannot read either
		if _, err := NewestSnapshot(dir, "c"); err == nil || strings.Contains(adviseWipe(err).Error(), "wipe the") {
			t.Errorf("%s: got %v, want an error without the advice to wipe", pattern, err)
		}
	}
	for _, path := range []string{t.TempDir(), filepath.Join(os.DevNull, "state.bin")} { // one fails to read, one to open
		if err := checkState(path, nil); !isAccessError(err) {
			t.Errorf("%s: got %v, want the error of reading", path, err)
		}
	}
}

func TestP9_ASnapshotOfAnotherClusterIsRefused(t *testing.T) {
	header, err := readHeader(one(t, snapshotsOnly(t, 7), "snapshots/*/state.bin"), "c")
	must(t, err)
	header.ClusterId = "other"
	frame, err := proto.Marshal(&fsmpb.Record{Record: &fsmpb.Record_Header{Header: header}})
	must(t, err)
	path := filepath.Join(t.TempDir(), "state.bin")
	must(t, os.WriteFile(path, append(binary.AppendUvarint([]byte("FENCEPOST\n"), uint64(len(frame))), frame...), 0o600))

	_, err = readHeader(path, "c")
	wantError(t, err, "is of cluster other")
	_, err = readHeader(path, "other")
	must(t, err)
}

func TestP9_ASnapshotThatCannotBeFlushedFails(t *testing.T) {
	dir := t.TempDir()
	files, err := openSnapshots(dir, hclog.NewNullLogger())
	must(t, err)
	files.SnapshotStore = raft.NewInmemSnapshotStore() // it succeeds, and leaves nothing to flush
	store := &newestSnapshot{SnapshotStore: files}
	sink, err := store.Create(1, 7, 2, raft.Configuration{}, 1, nil)
	must(t, err)

	_, err = sink.Write(make([]byte, snapshotFlushBytes+1))
	wantError(t, err, "state.bin")
	wantError(t, sink.Close(), unfinishedSuffix)
}

// The state machine closes a snapshot, and then Raft does.
func TestASnapshotMayBeClosedTwice(t *testing.T) {
	files, err := openSnapshots(t.TempDir(), hclog.NewNullLogger())
	must(t, err)
	sink, err := files.Create(1, 7, 2, raft.Configuration{}, 1, nil)
	must(t, err)
	must(t, sink.Close())
	must(t, sink.Close())
}

func TestP9_SnapshotsAreOrderedAsRaftOrdersThem(t *testing.T) {
	dir := t.TempDir()
	want := []string{"10-1-1", "9-10-1", "9-9-2", "9-9-1"}
	for _, name := range want {
		must(t, os.MkdirAll(filepath.Join(dir, "snapshots", name), 0o700))
	}
	got, err := snapshotDirs(dir)
	must(t, err)
	for i, name := range want {
		if filepath.Base(got[i].path) != name {
			t.Errorf("snapshot %d is %s, want %s", i, got[i].path, name)
		}
	}
}
