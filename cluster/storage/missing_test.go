package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

func missing(s *Store) string {
	files, snapshot := s.Missing()
	return fmt.Sprint(files, snapshot)
}

const nothingMissing = "[] false"

func removeAll(pattern string) func(dir string) error {
	return func(dir string) error {
		paths, err := filepath.Glob(filepath.Join(dir, pattern))
		if len(paths) == 0 {
			return fmt.Errorf("nothing matches %s", pattern)
		}
		for _, path := range paths {
			err = errors.Join(err, os.RemoveAll(path))
		}
		return err
	}
}

func truncateAll(pattern string, size int64) func(dir string) error {
	return func(dir string) error {
		paths, err := filepath.Glob(filepath.Join(dir, pattern))
		if len(paths) == 0 {
			return fmt.Errorf("nothing matches %s", pattern)
		}
		for _, path := range paths {
			err = errors.Join(err, os.Truncate(path, size))
		}
		return err
	}
}

func TestP9_AnOpenStoreFindsWhatIsMissing(t *testing.T) {
	const everything = "[node.json raft.db raft.journal*] true"
	for name, c := range map[string]struct {
		change func(dir string) error
		want   string
	}{
		"all files":           {removeAll("*"), everything},
		"the directory":       {os.RemoveAll, everything},
		"the identity":        {removeAll("node.json"), "[node.json] false"},
		"the term and vote":   {removeAll("raft.db"), "[raft.db] false"},
		"the journal":         {removeAll("raft.journal1"), "[raft.journal*] false"},
		"its next, empty one": {removeAll("raft.journal2"), "[raft.journal*] false"},
		"all snapshots":       {removeAll("snapshots"), "[] true"},
		"a snapshot's state":  {removeAll("snapshots/*/state.bin"), "[] true"},
		"its meta data":       {removeAll("snapshots/*/meta.json"), "[] true"},
		"its checksum":        {removeAll("snapshots/*/meta.sum"), nothingMissing},
		"an empty identity":   {truncateAll("node.json", 0), "[node.json] false"},
		"an empty raft.db":    {truncateAll("raft.db", 0), "[raft.db] false"},
		"a short identity":    {truncateAll("node.json", 1), "[node.json] false"},
		"a short raft.db":     {truncateAll("raft.db", 16<<10), "[raft.db] false"},
		"an empty journal":    {truncateAll("raft.journal1", 0), "[raft.journal*] false"},
		"a short journal":     {truncateAll("raft.journal2", journalFileBytes-1), "[raft.journal*] false"},
		"an empty spare":      {truncateAll("raft.journal0", 0), nothingMissing},
		"a short state":       {truncateAll("snapshots/*/state.bin", 1), "[] true"},
		"empty meta data":     {truncateAll("snapshots/*/meta.json", 0), "[] true"},
		"an empty checksum":   {truncateAll("snapshots/*/meta.sum", 0), "[] true"},
		"moved":               {func(dir string) error { return os.Rename(dir, dir+".old") }, everything},
		"moved, with a link": {func(dir string) error {
			return errors.Join(os.Rename(dir, dir+".new"), os.Symlink(dir+".new", dir))
		}, nothingMissing},
		"replaced by a file": {func(dir string) error {
			return errors.Join(os.RemoveAll(dir), os.WriteFile(dir, nil, 0o600))
		}, everything},
		"replaced by a copy": {func(dir string) error {
			return errors.Join(os.Rename(dir, dir+".old"), os.CopyFS(dir, os.DirFS(dir+".old")))
		}, "[raft.db raft.journal*] false"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := newDir(t, "n1")
			s := mustOpen(t, dir)
			defer s.Close()
			compact(t, s, 1, 20)
			if got := missing(s); got != nothingMissing {
				t.Fatalf("before: %s", got)
			}

			if err := c.change(dir); err != nil {
				t.Fatal(err)
			}

			if got := missing(s); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}

// useNextFile returns once the file after that is made, too.
func useNextFile(t *testing.T, s *Store) {
	t.Helper()
	if err := s.journal.rotate(); err != nil {
		t.Fatal(err)
	}
	s.journal.preparing.Wait()
}

// compact appends entries, the last one to a further file, takes a snapshot, and frees the files before.
func compact(t *testing.T, s *Store, first, last uint64) {
	t.Helper()
	appendWrites(t, s, first, last-1)
	useNextFile(t, s)
	appendWrites(t, s, last, last)
	snapshot(t, s, last)
	if err := s.DeleteRange(1, last-1); err != nil {
		t.Fatal(err)
	}
}

func TestOnlyASnapshotThatIsNeededIsMissing(t *testing.T) {
	dir := newDir(t, "n1")
	s := mustOpen(t, dir)
	defer s.Close()
	deleteAndWant := func(pattern, want string) {
		t.Helper()
		if err := removeAll(pattern)(dir); err != nil {
			t.Fatal(err)
		}
		if got := missing(s); got != want {
			t.Errorf("without %s: got %s, want %s", pattern, got, want)
		}
	}
	appendWrites(t, s, 1, 10)
	snapshot(t, s, 5)
	deleteAndWant("snapshots/2-5-*", nothingMissing) // the log is whole

	snapshot(t, s, 15)
	deleteAndWant("snapshots/2-15-*", "[] true") // it came from the leader, and the log ends before it

	compact(t, s, 11, 20)
	compact(t, s, 21, 30)
	deleteAndWant("snapshots/2-20-*", nothingMissing)

	compact(t, s, 31, 40)
	deleteAndWant("snapshots/2-40-*", "[] true") // the one before doesn't reach the log

	snapshot(t, s, 40)
	deleteAndWant("snapshots/2-30-*", nothingMissing)

	snapshot(t, s, 35) // it has arrived late
	deleteAndWant("snapshots/2-35-*", nothingMissing)
}

func TestASnapshotFromBeforeTheStartIsMissed(t *testing.T) {
	dir := killedDir(t)
	s := mustOpen(t, dir)
	defer s.Close()
	all, err := s.Snapshots.List()
	if err != nil {
		t.Fatal(err)
	}
	_, state, err := s.Snapshots.Open(all[0].ID) // as Raft does
	if err != nil {
		t.Fatal(err)
	}

	if err := errors.Join(state.Close(), removeAll("snapshots")(dir)); err != nil {
		t.Fatal(err)
	}

	if got := missing(s); got != "[] true" {
		t.Errorf("got %s", got)
	}
}

// displacing finds no snapshot, because later ones are stored while it looks.
type displacing struct {
	raft.SnapshotStore
	meanwhile func()
}

func (d displacing) List() ([]*raft.SnapshotMeta, error) {
	d.meanwhile()
	return nil, nil
}

func TestASnapshotThatLaterOnesHaveDisplacedIsNotMissing(t *testing.T) {
	logs := raft.NewInmemStore()
	snapshots := &displacing{SnapshotStore: raft.NewInmemSnapshotStore()}
	s := New(logs, logs, snapshots, nil, Options{})
	snapshot(t, s, 10)
	snapshots.meanwhile = func() { snapshot(t, s, 20) }

	if got := missing(s); got != nothingMissing {
		t.Errorf("got %s", got)
	}
}

// A journal file that is removed while a look is under way is closed first.
func TestAClosedFileIsNotUnlinked(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "file"))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.Close(), os.Remove(f.Name())); err != nil {
		t.Fatal(err)
	}
	if isUnlinked(f) {
		t.Error("it counts as lost")
	}
}

func TestAStoreGoesOnWithoutItsDirectory(t *testing.T) {
	for name, write := range map[string]func(*testing.T, *Store){
		"a snapshot":     func(t *testing.T, s *Store) { snapshot(t, s, 1) },
		"a journal file": useNextFile,
	} {
		t.Run(name, func(t *testing.T) {
			dir := newDir(t, "n1")
			s := mustOpen(t, dir)
			defer s.Close()
			if err := os.RemoveAll(dir); err != nil {
				t.Fatal(err)
			}

			write(t, s)

			if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 {
				t.Errorf("the new directory: %v, %v", info, err)
			}
			if err := s.journal.files.remove(0); err != nil {
				t.Errorf("removing a file that is gone: %v", err)
			}
		})
	}
}

func TestP9_ALostSpareFileTakesNoEntries(t *testing.T) {
	for name, lose := range map[string]func(dir string) error{
		"deleted":   removeAll("raft.journal0"),
		"truncated": truncateAll("raft.journal0", 0),
	} {
		t.Run(name, func(t *testing.T) {
			dir := newDir(t, "n1")
			s := mustOpen(t, dir)
			defer s.Close()
			compact(t, s, 1, 10)
			if err := lose(dir); err != nil || s.journal.spare[0].id != 0 {
				t.Fatalf("losing the spare file: %v", err)
			}

			for range 2 {
				useNextFile(t, s)
				if got := missing(s); got != nothingMissing {
					t.Errorf("got %s", got)
				}
			}
		})
	}
}

func TestP9_ATruncatedJournalIsMissingAfterWritesHaveRefilledIt(t *testing.T) {
	for _, size := range []int64{0, journalPage} {
		dir := newDir(t, "n1")
		s := mustOpen(t, dir)
		defer s.Close()
		appendWrites(t, s, 1, 10)
		if err := truncateAll("raft.journal0", size)(dir); err != nil {
			t.Fatal(err)
		}

		rest := journalFileBytes - s.journal.active.nextOffset - journalPage/2
		if err := s.journal.StoreLog(&raft.Log{Index: 11, Term: 2, Data: make([]byte, rest)}); err != nil {
			t.Fatal(err)
		}

		if info, err := os.Stat(filepath.Join(dir, "raft.journal0")); err != nil || info.Size() != journalFileBytes {
			t.Fatalf("the file was not refilled: %v, %v", info, err)
		}
		if got := missing(s); got != "[raft.journal*] false" {
			t.Errorf("truncated to %d bytes: got %s", size, got)
		}
	}
}

func TestP9_AMovedDirectoryStaysWhole(t *testing.T) {
	dir := stoppedDir(t)
	s := mustOpen(t, dir)
	if err := errors.Join(os.Rename(dir, dir+".old"), os.Mkdir(dir, 0o700)); err != nil {
		t.Fatal(err)
	}

	useNextFile(t, s)
	useNextFile(t, s)
	appendWrites(t, s, 21, 30)

	if err := errors.Join(os.Remove(dir), os.Rename(dir+".old", dir)); err != nil {
		t.Fatal(err)
	}
	if got := missing(s); got != nothingMissing {
		t.Errorf("after it was moved back: %s", got)
	}
	s.Close()
	s = mustOpen(t, dir)
	defer s.Close()
	if last, err := s.LastIndex(); last != 30 {
		t.Errorf("the log ends at %d, %v", last, err)
	}
}

func TestAStoreThatCanMakeNoFileUsesUpItsDeletedOnes(t *testing.T) {
	dir := newDir(t, "n1")
	s := mustOpen(t, dir) // the test fails if it ends the process
	defer s.Close()
	compact(t, s, 1, 10)
	if err := errors.Join(os.RemoveAll(dir), os.WriteFile(dir, nil, 0o600)); err != nil {
		t.Fatal(err)
	}

	useNextFile(t, s)
	useNextFile(t, s) // the spare one

	if err := s.journal.rotate(); err == nil {
		t.Error("it has made a file")
	}
}
