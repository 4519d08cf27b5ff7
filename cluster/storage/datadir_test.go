package storage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster/datadir"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/testdir"
)

// newDir is the data directory of a node that has just entered a cluster.
func newDir(t *testing.T, name string) string {
	t.Helper()
	dir := t.TempDir()
	id := datadir.Identity{Version: datadir.Version, Name: name, ID: "id-" + name, ClusterID: "c"}
	if err := (&datadir.Dir{Path: dir}).Save(id); err != nil {
		t.Fatal(err)
	}
	return dir
}

// openDir opens a data directory as the node with this name does.
func openDir(t *testing.T, dir, name string) (*Store, error) {
	d := &datadir.Dir{Path: dir}
	id, err := d.Identity(name)
	if err != nil {
		return nil, err
	}
	s, err := Open(Options{
		Dir: d, Identity: id, SaveIdentity: d.Save,
		Exit: func(why string) { t.Errorf("the process ended: %s", why) }, Log: hclog.NewNullLogger(), DiskFull: newGauge(),
	})
	if err != nil {
		return nil, err
	}
	s.journal.preparing.Wait() // or the scheduler would decide which file gets the first entries
	return s, nil
}

func mustOpen(t *testing.T, dir string) *Store {
	t.Helper()
	s, err := openDir(t, dir, "n1")
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// appendWrites appends commands of term 2, one after the other. Each puts the value "of key/INDEX".
func appendWrites(t *testing.T, s *Store, first, last uint64) {
	t.Helper()
	for i := first; i <= last; i++ {
		key := fmt.Sprint("key/", i)
		op := &fsmpb.WriteOp{Kind: fsmpb.WriteOp_KIND_PUT, Key: key, Value: []byte("of " + key)}
		if err := s.StoreLog(testdir.Entry(t, i, 2, &fsmpb.Command{Op: &fsmpb.Command_Write{Write: &fsmpb.Write{Ops: []*fsmpb.WriteOp{op}}}})); err != nil {
			t.Fatal(err)
		}
	}
}

// snapshot stores an empty snapshot of an entry of term 2.
func snapshot(t *testing.T, s *Store, index uint64) {
	t.Helper()
	_, transport := raft.NewInmemTransport("x")
	sink, err := s.Snapshots.Create(1, index, 2, raft.Configuration{}, 1, transport)
	if err != nil {
		t.Fatal(err)
	}
	_, err = fsm.New().Snapshot().WriteTo(sink)
	if err := errors.Join(err, sink.Close()); err != nil {
		t.Fatal(err)
	}
}

// stoppedDir is a data directory with a term, a vote, and entries 1 to 20, the last six in a second file.
func stoppedDir(t *testing.T) string {
	t.Helper()
	dir := newDir(t, "n1")
	s := mustOpen(t, dir)
	err := errors.Join(s.SetUint64([]byte(termKey), 2), s.SetUint64([]byte("LastVoteTerm"), 2), s.Set([]byte("LastVoteCand"), []byte("n1:1")))
	if err != nil {
		t.Fatal(err)
	}
	appendWrites(t, s, 1, 14)
	if err := s.journal.rotate(); err != nil {
		t.Fatal(err)
	}
	appendWrites(t, s, 15, 20)
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	return dir
}

// killedDir is the data directory of a node that was killed. It has a snapshot of entry 17, and entries
// 15 to 26 in raft.journal1. Its raft.db has no more pages than are in use.
func killedDir(t *testing.T) string {
	t.Helper()
	dir := stoppedDir(t)
	s := mustOpen(t, dir)
	snapshot(t, s, 17)
	if err := s.DeleteRange(1, 14); err != nil {
		t.Fatal(err)
	}
	appendWrites(t, s, 21, 26)
	if name := journalName(s.journal.active.id); name != "raft.journal1" {
		t.Fatalf("the entries are in %s, which the tests don't damage", name)
	}
	killed := copied(t, dir) // nothing is written now
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	db := filepath.Join(killed, "raft.db")
	b, err := os.ReadFile(db)
	if err != nil {
		t.Fatal(err)
	}
	page, pages := os.Getpagesize(), uint64(0)
	for i := range 2 {
		pages = max(pages, u64(b[i*page+boltPageHead+40:]))
	}
	if err := os.Truncate(db, int64(pages)*int64(page)); err != nil {
		t.Fatal(err)
	}
	return killed
}

func copied(t *testing.T, dir string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy")
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return to
}

// pathError is what the operating system says about a file.
func pathError(op string, errno syscall.Errno) error {
	return &fs.PathError{Op: op, Path: "raft.db", Err: errno}
}
