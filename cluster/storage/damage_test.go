package storage

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
)

// stored is all that a node needs of what its data directory has: votes, and what is
// behind the snapshot. Entries that the snapshot has as well are for followers, who
// get the snapshot if one is missing.
func stored(dir string) (string, error) {
	var b strings.Builder
	s, err := OpenLog(dir)
	if err != nil {
		return "", err
	}
	defer s.Close()
	i := s.Info()
	fmt.Fprintf(&b, "snapshot %v, entries to %d, term %d, vote for %s in %d\n", i.Snapshot, i.Last, i.CurrentTerm, i.VotedFor, i.VotedInTerm)
	err = s.Each(i.Snapshot.Index+1, 0, func(e Entry) error {
		fmt.Fprintf(&b, "%d %d %s %x\n", e.Index, e.Term, e.Type, e.Data)
		return nil
	})
	return b.String(), err
}

// one finds the file that a pattern means.
func one(t *testing.T, dir, pattern string) string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(dir, pattern))
	if err != nil || len(found) != 1 {
		t.Fatalf("%s: %v %v", pattern, found, err)
	}
	return found[0]
}

// valuePlaces are the bytes of raft.db that hold the values of a bucket, checksums
// included.
func valuePlaces(t *testing.T, path, bucket string) (places []int) {
	t.Helper()
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	db, err := bbolt.Open(path, 0, &bbolt.Options{ReadOnly: true})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	err = db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket([]byte(bucket)).ForEach(func(key, value []byte) error {
			stored := slices.Concat(key, value)
			for at := 0; ; at++ { // pages that are no longer in use may have it as well
				i := bytes.Index(whole[at:], stored)
				if i < 0 {
					return nil
				}
				at += i
				for b := range value {
					places = append(places, at+len(key)+b)
				}
			}
		})
	})
	if err != nil {
		t.Fatal(err)
	}
	return places
}

// One bit of what is stored flips: in each byte of the term, the vote and the owners,
// and in places all over the files. Either the node refuses to start, or it has all
// that it had: never less, never something else, never a panic.
func TestP9_AnyFlippedBit(t *testing.T) {
	if testing.Short() {
		t.Skip("long: opens a large data directory for each flip")
	}
	dir := killedDir(t)
	want, err := stored(dir)
	if err != nil {
		t.Fatal(err)
	}
	_, lastAt := lastRecord(t, dir)
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	start := func() error {
		s, err := openDir(t, dir, "n1")
		if err != nil {
			return err
		}
		return s.Close()
	}
	for pattern, flips := range map[string]int{
		"raft.db": 12, "raft.journal1": 12, "snapshots/*/state.bin": 8, "snapshots/*/meta.json": 8, "snapshots/*/meta.sum": 4,
	} {
		path := one(t, dir, pattern)
		whole, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		rng := rand.New(rand.NewPCG(seed, 0))
		var places []int
		switch pattern {
		case "raft.db":
			places = valuePlaces(t, path, settingsBucket)
		case "raft.journal1":
			places = []int{journalPage + recordHeaderSize}
		}
		for i := range flips {
			at := rng.IntN(len(whole))
			if pattern == "raft.journal1" { // the last record may have been cut off
				at = rng.IntN(int(lastAt))
			}
			if i%4 == 0 { // where the pages say what they are
				at = at/4096*4096 + rng.IntN(min(96, len(whole)-at/4096*4096))
			}
			places = append(places, at)
		}
		refused := 0
		for _, at := range places {
			spoiled := slices.Clone(whole)
			spoiled[at] ^= 1 << rng.IntN(8)
			if err := os.WriteFile(path, spoiled, 0o600); err != nil {
				t.Fatal(err)
			}
			if start() != nil {
				refused++
				continue
			}
			if got, err := stored(dir); err != nil || got != want {
				t.Errorf("%s with byte %d of %d flipped to %02x was taken: %v\n%s\nwas\n%s", path, at, len(whole), spoiled[at], err, got, want)
			}
		}
		if err := os.WriteFile(path, whole, 0o600); err != nil {
			t.Fatal(err)
		}
		if err := start(); err != nil {
			t.Fatalf("%s is whole again: %v", path, err)
		}
		t.Logf("%s: %d of %d flips refused", pattern, refused, len(places))
		if refused == 0 {
			t.Errorf("nothing in %s was found out", pattern)
		}
	}
}

// What happens to files after a loss of power, or to people who tidy up: each is
// refused with what it is about, and what to do.
func TestP9_ADamagedDirectory(t *testing.T) {
	dir := killedDir(t)
	page := int64(os.Getpagesize())
	write := func(pattern string, change func(b []byte) []byte) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			path := one(t, dir, pattern)
			b, err := os.ReadFile(path)
			if err == nil {
				err = os.WriteFile(path, change(b), 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	remove := func(pattern string) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			if err := os.RemoveAll(one(t, dir, pattern)); err != nil {
				t.Fatal(err)
			}
		}
	}
	cut := func(bytes int64) func([]byte) []byte {
		return func(b []byte) []byte { return b[:max(0, int64(len(b))-bytes)] }
	}
	zero := func(from, to int64) func([]byte) []byte {
		return func(b []byte) []byte { clear(b[from:min(to, int64(len(b)))]); return b }
	}
	flip := func(at int64) func([]byte) []byte { return func(b []byte) []byte { b[at] ^= 4; return b } }
	const snapshot = "snapshots/*"
	for name, c := range map[string]struct {
		spoil func(*testing.T, string)
		want  string
	}{
		"log: a page less":              {write("raft.db", cut(page)), "cut short"},
		"log: half of it":               {write("raft.db", func(b []byte) []byte { return b[:len(b)/2] }), "cut short"},
		"log: part of the first page":   {write("raft.db", func(b []byte) []byte { return b[:100] }), "meta page"},
		"log: empty":                    {write("raft.db", cut(1<<40)), "is not the log that node"},
		"log: the first page flipped":   {write("raft.db", flip(boltPageHead+20)), "meta page 0"},
		"log: the second page flipped":  {write("raft.db", flip(page+boltPageHead+20)), "meta page 1"},
		"log: the first pages are zero": {write("raft.db", zero(0, 2*page)), "meta page 0"},
		"log: all but these is zero":    {write("raft.db", zero(2*page, 1<<40)), "is none, or another"},
		"journal: an entry changed": {write("raft.journal1", func(b []byte) []byte {
			return bytes.Replace(b, []byte("of key/"), []byte("of Key/"), 1)
		}), "cannot be read"},
		"log: the term changed": {write("raft.db", func(b []byte) []byte {
			for at := 0; ; { // its value: the checksum and eight bytes
				i := bytes.Index(b[at:], []byte(termKey))
				if i < 0 {
					return b
				}
				at += i + len(termKey) + checksumBytes + 8
				b[at-1] ^= 2
			}
		}), "CurrentTerm differs"},
		"log: lost":                  {remove("raft.db"), "is not the log that node"},
		"journal: lost":              {remove("raft.journal1"), "no such file"},
		"journal: the next one lost": {remove("raft.journal2"), "no such file"},
		"journal: cut short":         {write("raft.journal1", cut(page)), "bytes instead of"},
		"journal: all zero":          {write("raft.journal1", zero(0, 1<<40)), "is another's"},
		"journal: a record is zero":  {write("raft.journal1", zero(2*page, 3*page)), "cannot be read"},
		"journal: a record flipped":  {write("raft.journal1", flip(2*page+recordHeaderSize+1)), "cannot be read"},
		"journal: the first flipped": {write("raft.journal1", flip(9)), "is another's"},
		"snapshot: state flipped":    {write(snapshot+"/state.bin", flip(20)), "checksum differs"},
		"snapshot: state cut short":  {write(snapshot+"/state.bin", cut(1)), "bytes instead of"},
		"snapshot: state zero":       {write(snapshot+"/state.bin", zero(0, 1<<40)), "checksum differs"},
		"snapshot: state lost":       {remove(snapshot + "/state.bin"), "no such file"},
		"snapshot: meta lost":        {remove(snapshot + "/meta.json"), "no such file"},
		"snapshot: meta empty":       {write(snapshot+"/meta.json", cut(1<<40)), "meta data is damaged"},
		"snapshot: meta changed": {write(snapshot+"/meta.json", func(b []byte) []byte {
			return bytes.Replace(b, []byte(`"ConfigurationIndex":1`), []byte(`"ConfigurationIndex":3`), 1)
		}), "meta data is damaged"},
		"snapshot: checksum cut short": {write(snapshot+"/meta.sum", cut(1)), "its checksum differs"},
		"snapshots: lost":              {remove("snapshots"), "no snapshot reaches so far"},
		"node.json: empty":             {write("node.json", cut(1<<40)), "damaged node.json"},
		"node.json: lost":              {remove("node.json"), "its identity is lost"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := copied(t, dir)
			c.spoil(t, dir)
			for range 2 { // nor the second time
				s, err := openDir(t, dir, "n1")
				if err == nil {
					s.Close()
					t.Fatal("it started")
				}
				if !strings.Contains(err.Error(), c.want) {
					t.Errorf("got %q, want it to be about %q", err, c.want)
				}
				if advised := strings.Contains(err.Error(), "wipe"); !advised && !strings.HasPrefix(name, "node.json") {
					t.Errorf("no advice: %q", err)
				}
			}
		})
	}
}
