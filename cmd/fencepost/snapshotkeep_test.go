package main

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/testtools"
)

func TestSaveKeepsTheNewestBackupsAndAllOtherFiles(t *testing.T) {
	t.Parallel()
	c, dir := testtools.StartNodes(t, 1), filepath.Join(t.TempDir(), "a [dir]")
	c.API.Acquire("a", time.Hour)
	save := func(keep string) string {
		out := expectCommand(t, nil, exitDone, ": saved", "snapshot", "save", dir, "--keep", keep, "--endpoints", c.Nodes[0].URL())
		path, _, _ := strings.Cut(out, ": saved")
		return filepath.Base(path)
	}
	var foreign []string
	expect := func(backups ...string) {
		t.Helper()
		entries, err := os.ReadDir(dir)
		var got []string
		for _, e := range entries {
			got = append(got, e.Name())
		}
		if want := slices.Sorted(slices.Values(append(backups, foreign...))); err != nil || !slices.Equal(got, want) {
			t.Fatalf("got %q, %v, want %q", got, err, want)
		}
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	expectCommand(t, nil, exitUsage, "needs a directory", "snapshot", "save", dir, "--keep=2")
	must(os.Mkdir(dir, 0o700))
	expectCommand(t, nil, exitUsage, "--keep", "snapshot", "save", dir, "--keep=0")
	first := save("2")
	ours := first[:len("fencepost-")+33]
	foreign = []string{
		"notes.txt", first + ".gz", "kept-" + first, "fencepost-0123-20200101T000000Z-1.backup", "fencepost-incoming.1.partial",
		ours + "20200101T000000Z-9000000000000000.backup", // of a run that began later
	}
	fromTheFuture, killed := ours+"29990101T000000Z-1.backup", filepath.Join(dir, "fencepost-incoming.2.partial")
	for _, name := range append([]string{fromTheFuture, filepath.Base(killed)}, foreign...) {
		must(os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	must(os.Chtimes(killed, time.Time{}, time.Now().Add(-2*time.Hour)))
	foreign = append(foreign, ours+"20200101T000000Z-2.backup", ours+"20200101T000000Z-3.backup")
	must(os.Mkdir(filepath.Join(dir, foreign[6]), 0o700))
	must(os.Symlink("notes.txt", filepath.Join(dir, foreign[7])))

	second := save("2")
	expect(first, second)
	third := save("2")
	expect(second, third)

	whole := c.Nodes[0].Do("GET", "/v1/snapshot", "").Raw
	cut := newFakeNode(t, map[string]http.HandlerFunc{"GET /v1/snapshot": func(w http.ResponseWriter, _ *http.Request) { w.Write(whole[:len(whole)-1]) }})
	expectCommand(t, nil, exitRefused, "is incomplete", "snapshot", "save", dir, "--keep=1", "--endpoints", cut.URL)
	expect(second, third)
	if r, _ := cut.last(t); r.Method != http.MethodGet {
		t.Errorf("an incomplete backup was reported with %s %s", r.Method, r.URL)
	}

	last := save("1")
	expect(last)
	expectCommand(t, nil, exitDone, "complete and undamaged", "snapshot", "inspect", filepath.Join(dir, last))
}
