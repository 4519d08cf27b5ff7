package storage

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fencepost/scripts/testkit/testdir"
)

// openAndRead opens a stopped node's log, and calls see, unless it is nil, with each entry.
func openAndRead(dir string, see func(Entry) error) (Info, error) {
	s, err := OpenLog(dir)
	if err != nil {
		return Info{}, err
	}
	if see != nil {
		err = s.Each(0, 0, see)
	}
	return s.Info(), errors.Join(err, s.Close())
}

func readUnchanged(t *testing.T, dir string) (Info, []Entry) {
	t.Helper()
	before := testdir.Contents(t, dir)
	var entries []Entry
	info, err := openAndRead(dir, func(e Entry) error {
		entries = append(entries, e)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if after := testdir.Contents(t, dir); after != before {
		t.Fatalf("reading changed the directory:\n%s\nbefore:\n%s", after, before)
	}
	for i, e := range entries {
		if e.Index != info.First+uint64(i) || e.Err != nil || (e.Command != nil) != (e.Type == "command") {
			t.Fatalf("entry %d of a log from %d: %+v", i, info.First, e)
		}
	}
	if n := len(entries); n > 0 && entries[n-1].Index != info.Last || n == 0 && info.Last != 0 {
		t.Fatalf("%d entries of %d to %d", n, info.First, info.Last)
	}
	return info, entries
}

// lastRecord is where the last record of the journal that counts begins.
func lastRecord(t *testing.T, dir string) (path string, at int64) {
	t.Helper()
	f, err := openStoredFiles(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer f.close()
	return filepath.Join(dir, journalName(f.journal.active.id)), f.journal.active.lastOffset
}

func spoil(t *testing.T, path string, at int64) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, at); err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte{^b[0]}, at); err != nil {
		t.Fatal(err)
	}
}

// A record that a crash cut off is left out, as at a start; one that cannot be read
// though a later one can is damage.
func TestReadLogWithATornJournal(t *testing.T) {
	dir := killedDir(t)
	_, whole := readUnchanged(t, dir)
	torn := copied(t, dir)
	path, at := lastRecord(t, torn)
	for i := range int64(recordHeaderSize) { // its first sector has something else
		spoil(t, path, at+i)
	}
	info, entries := readUnchanged(t, torn)
	if len(entries) >= len(whole) || info.Last >= whole[len(whole)-1].Index {
		t.Fatalf("%d entries with a torn record, %d without", len(entries), len(whole))
	}
	started := mustOpen(t, torn)
	if last, err := started.LastIndex(); err != nil || last != info.Last {
		t.Errorf("a node starts with entries to %d %v, and what was read ends at %d", last, err, info.Last)
	}
	if err := started.Close(); err != nil {
		t.Fatal(err)
	}

	damaged := copied(t, dir)
	spoil(t, filepath.Join(damaged, filepath.Base(path)), at-journalPage+recordHeaderSize) // the record before, of one page
	if _, err := openAndRead(damaged, nil); !errors.Is(err, errDamaged) {
		t.Fatalf("a damaged record before others: %v", err)
	}
}

// What is no whole data directory is refused, with a reason, and stays as it is.
func TestReadLogRefuses(t *testing.T) {
	dead := killedDir(t)
	remove := func(name string) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
	}
	put := func(name, content string) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	for name, c := range map[string]struct {
		spoil func(*testing.T, string)
		want  string
	}{
		"no node.json":      {remove("node.json"), "no data directory of a node"},
		"damaged node.json": {put("node.json", "{"), "damaged node.json"},
		"unknown format":    {put("node.json", `{"version":9,"id":"x"}`), "format 9"},
		"another node":      {put("node.json", `{"version":2,"name":"n2","id":"id-n2","has_log":true}`), "is not the log that node"},
		"lost log":          {remove("raft.db"), "was lost"},
		"empty log":         {put("raft.db", ""), "raft.db"},
		"no log of bbolt":   {put("raft.db", strings.Repeat("x", 1<<16)), "raft.db"},
		"lost journal":      {remove("raft.journal1"), "raft.journal1"},
		"foreign journal":   {put("raft.journal1", string(make([]byte, journalFileBytes))), "is another's"},
		"lost snapshots":    {remove("snapshots"), "no snapshot reaches so far"},
		"not of a cluster": {func(t *testing.T, dir string) {
			remove("raft.db")(t, dir)
			put("node.json", `{"version":2,"name":"n1","id":"id-n1"}`)(t, dir)
		}, "has not entered a cluster"},
		"damaged snapshot": {func(t *testing.T, dir string) {
			found, _ := filepath.Glob(filepath.Join(dir, "snapshots", "*", "state.bin"))
			spoil(t, found[0], 20)
		}, "checksum differs"},
		"damaged pages": {func(t *testing.T, dir string) {
			f, err := os.OpenFile(filepath.Join(dir, "raft.db"), os.O_RDWR, 0)
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			if _, err := f.WriteAt(bytes.Repeat([]byte{0xff}, 1<<20), 2*4096); err != nil { // all but the two pages that say where all is
				t.Fatal(err)
			}
		}, "is damaged"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := copied(t, dead)
			c.spoil(t, dir)
			before := testdir.Contents(t, dir)
			if info, err := openAndRead(dir, nil); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %+v, %v; want an error about %q", info, err, c.want)
			}
			if after := testdir.Contents(t, dir); after != before {
				t.Errorf("the directory was changed:\n%s\nbefore:\n%s", after, before)
			}
		})
	}
	missing := filepath.Join(t.TempDir(), "missing")
	if _, err := openAndRead(missing, nil); err == nil || !strings.Contains(err.Error(), "no data directory") {
		t.Errorf("a missing directory: %v", err)
	}
	if _, err := os.Stat(missing); !os.IsNotExist(err) {
		t.Errorf("the directory was made: %v", err)
	}
	empty := t.TempDir()
	if _, err := openAndRead(empty, nil); err == nil {
		t.Error("an empty directory was read")
	}
	if left, _ := os.ReadDir(empty); len(left) > 0 {
		t.Errorf("left in an empty directory: %v", left)
	}
}

// Each gives the range that is asked for, and what see returns.
func TestEachGivesARange(t *testing.T) {
	dir := killedDir(t)
	s, err := OpenLog(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	first, last := s.Info().First, s.Info().Last
	for _, c := range []struct{ from, to, wantFirst, wantLast uint64 }{
		{0, 0, first, last},
		{first + 1, last - 1, first + 1, last - 1},
		{1, 1 << 40, first, last},
		{last, last, last, last},
		{last + 1, 0, 0, 0},
		{1, first - 1, 0, 0},
	} {
		var got []uint64
		if err := s.Each(c.from, c.to, func(e Entry) error { got = append(got, e.Index); return nil }); err != nil {
			t.Fatal(err)
		}
		var want []uint64
		for i := c.wantFirst; i != 0 && i <= c.wantLast; i++ {
			want = append(want, i)
		}
		if !slices.Equal(got, want) {
			t.Errorf("from %d to %d: %v, want %v", c.from, c.to, got, want)
		}
	}
	stop := errors.New("enough")
	calls := 0
	if err := s.Each(0, 0, func(Entry) error { calls++; return stop }); !errors.Is(err, stop) || calls != 1 {
		t.Errorf("after an error: %v, %d calls", err, calls)
	}
}
