//go:build suite

package compat

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fencepost/client"
)

// One node is upgraded, writes records of all lengths around a page, is killed, and goes back.
func TestAReleaseReadsTheJournalOfTheCurrentVersion(t *testing.T) {
	forEach(t, recent, func(t *testing.T, v *version) {
		c := startCluster(t, v)
		n := c.Followers()[0]
		c.Terminate(n)
		c.start(current, n)
		write := client.Write{Token: number(t, c.acquire(v, "writer"))}
		for size := 3840; size <= 4096; size += 8 {
			_, err := c.api.Put(t.Context(), strconv.Itoa(size), bytes.Repeat([]byte("x"), size), write)
			must(t, err)
			c.keys() // so each is an append of its own
		}
		want := c.keys()
		c.Kill(n)
		if !hasFiller(t, n.Dir) {
			t.Fatal("no record needed a filler before its entries")
		}

		got := mustOutput(t, c.client(v.program, "debug", "log", "--data-dir", n.Dir, "-o", "json"))
		all := mustOutput(t, c.client(current.program, "debug", "log", "--data-dir", n.Dir, "-o", "json"))
		if strings.Count(got, "\n") != strings.Count(all, "\n") {
			t.Errorf("%s reads:\n%.2000s\nthe current version:\n%.2000s", v.name, got, all)
		}
		c.start(v, n)
		c.wantKeys(want)
	})
}

// hasFiller looks for the entry that makes room for a record's trailer: after its index, it has no
// term, type or time, and 16 zero bytes of data.
func hasFiller(t *testing.T, dir string) bool {
	filler := append([]byte{0, 0, 0, 16}, make([]byte, 17)...)
	paths, err := filepath.Glob(filepath.Join(dir, "raft.journal*"))
	must(t, err)
	for _, path := range paths {
		file, err := os.ReadFile(path)
		must(t, err)
		for page := range slices.Chunk(file, 4096) {
			if bytes.Contains(page[28:64], filler) { // behind the head
				return true
			}
		}
	}
	return false
}
