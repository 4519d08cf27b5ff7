package main

import (
	"bytes"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/fsm"
)

// emptyBackup returns a backup without keys. Backups of one cluster differ if takenUnixMS does.
func emptyBackup(t *testing.T, clusterID string, takenUnixMS int64) string {
	t.Helper()
	var b bytes.Buffer
	if _, err := fsm.New().Snapshot().WriteBackup(&b, clusterID, takenUnixMS); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

// filesIn returns the content of each file in dir, by its name.
func filesIn(t *testing.T, dir string) map[string]string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for _, entry := range entries {
		content, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		if err != nil {
			t.Fatal(err)
		}
		files[entry.Name()] = string(content)
	}
	return files
}

func TestSaveKeepsAFileThatIsNoBackupOfThisCluster(t *testing.T) {
	t.Parallel()
	type files = map[string]string
	fresh := emptyBackup(t, "new", 2)
	lost := emptyBackup(t, "lost", 1)
	oddID := emptyBackup(t, "../x", 1)
	for name, tt := range map[string]struct {
		before, want files
		keptAs       string // "" if nothing is to be kept
		throughLink  bool
		cutOff       bool
	}{
		"another cluster": {before: files{"b": lost}, want: files{"b": fresh, "b.lost": lost}, keptAs: "b.lost"},
		"through a link":  {before: files{"b": lost}, want: files{"b": fresh, "b.lost": lost}, keptAs: "b.lost", throughLink: true},
		"names are taken": {
			before: files{"b": lost, "b.lost": "first", "b.lost.2": ""},
			want:   files{"b": fresh, "b.lost": "first", "b.lost.2": "", "b.lost.3": lost},
			keptAs: "b.lost.3",
		},
		"an id like a path": {before: files{"b": oddID}, want: files{"b": fresh, "b.___x": oddID}, keptAs: "b.___x"},
		"a failed download": {before: files{"b": lost}, want: files{"b": lost}, cutOff: true},
		"the same cluster":  {before: files{"b": emptyBackup(t, "new", 1)}, want: files{"b": fresh}},
		"no backup":         {before: files{"b": "text"}, want: files{"b": fresh, "b.unreadable": "text"}, keptAs: "b.unreadable"},
		"no backup again": {
			before: files{"b": "second", "b.unreadable": "first"},
			want:   files{"b": fresh, "b.unreadable": "first", "b.unreadable.2": "second"},
			keptAs: "b.unreadable.2",
		},
		"a damaged backup": {before: files{"b": lost[:20]}, want: files{"b": fresh, "b.unreadable": lost[:20]}, keptAs: "b.unreadable"},
		"an empty file":    {before: files{"b": ""}, want: files{"b": fresh}},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			for name, content := range tt.before {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			path := filepath.Join(dir, "b")
			if tt.throughLink {
				path = filepath.Join(t.TempDir(), "link")
				if err := os.Symlink(filepath.Join(dir, "b"), path); err != nil {
					t.Fatal(err)
				}
			}
			served := fresh
			wantCode := exitDone
			if tt.cutOff {
				served = fresh[:len(fresh)-1]
				wantCode = exitRefused
			}
			node := newFakeNode(t, map[string]http.HandlerFunc{"GET /v1/snapshot": func(w http.ResponseWriter, _ *http.Request) {
				w.Write([]byte(served))
			}})

			code, _, stderr := command(t, "", "snapshot", "save", path, "--endpoints", node.URL)

			if code != wantCode {
				t.Fatalf("got exit code %d, want %d: %s", code, wantCode, stderr)
			}
			if got := filesIn(t, dir); !maps.Equal(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
			_, keptAs, _ := strings.Cut(stderr, "it is kept as ")
			keptAs, _, _ = strings.Cut(keptAs, "\n")
			if _, got := filepath.Split(keptAs); got != tt.keptAs {
				t.Errorf("the command names %q, want %q: %s", got, tt.keptAs, stderr)
			}
		})
	}
}

func TestNightlySavesGoOnIfEachSetsAFileAside(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "b")
	node := newFakeNode(t, map[string]http.HandlerFunc{"GET /v1/snapshot": func(w http.ResponseWriter, _ *http.Request) {
		w.Write([]byte(emptyBackup(t, "new", 1)))
	}})
	write := func(n int) {
		if err := os.WriteFile(path, fmt.Append(nil, n), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for n := range 120 {
		write(n)
		expectCommand(t, nil, exitDone, "it is kept as", "snapshot", "save", path, "--endpoints", node.URL)
	}
	if got := filesIn(t, dir); len(got) != 121 {
		t.Errorf("got %d files, want the last backup and the 120 from before", len(got))
	}
}
