package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fencepost/cmd/fencepost/internal/stream"
	"fencepost/fsm"
	"fencepost/httpapi/wire"
)

// backupNode serves a backup without its last cut bytes, and accepts restores.
func backupNode(t *testing.T, cut int) (n *fakeNode, backup string) {
	t.Helper()
	var b strings.Builder
	if _, err := fsm.New().Snapshot().WriteBackup(&b, "c", 0); err != nil {
		t.Fatal(err)
	}
	backup = b.String()[:b.Len()-cut]
	return newFakeNode(t, map[string]http.HandlerFunc{
		"GET /v1/snapshot":          func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, backup) },
		"POST /v1/snapshot/restore": jsonAnswer(wire.Restored{Restored: true}),
	}), backup
}

func exitsWith(t *testing.T, want int, stdin string, args ...string) (stdout, stderr string) {
	t.Helper()
	code, stdout, stderr := command(t, stdin, args...)
	if code != want {
		t.Fatalf("%q: exit %d, want %d: %s", args, code, want, stderr)
	}
	return stdout, stderr
}

func TestADashIsAStream(t *testing.T) {
	t.Parallel()
	n, backup := backupNode(t, 0)
	for _, output := range []string{outputText, outputJSON} {
		if got, summary := exitsWith(t, exitDone, "", "snapshot", "save", "-", "-o", output, "--endpoints", n.URL); got != backup || !strings.Contains(summary, "keys") {
			t.Errorf("stdout %q, stderr %q", got, summary)
		}
	}
	exitsWith(t, exitDone, backup, "snapshot", "inspect", "-")
	exitsWith(t, exitUsage, backup, "snapshot", "restore", "-", "--endpoints", n.URL)
	exitsWith(t, exitDone, backup, "snapshot", "restore", "-", "--yes", "--endpoints", n.URL)
	if _, sent := n.last(t); sent != backup {
		t.Errorf("restored %q", sent)
	}
	n = workingNode(t)
	exitsWith(t, exitDone, "value", "kv", "put", "k", "--file", "-", "--token", "1", "--endpoints", n.URL)
	if _, sent := n.last(t); sent != "value" {
		t.Errorf("put %q", sent)
	}
	exitsWith(t, exitDone, strings.Repeat("v", 512<<10), "kv", "put", "k", "-", "--token", "1", "--endpoints", n.URL)
	for _, size := range []int{512<<10 + 1, stream.MaxInputBytes + 1} {
		_, said := exitsWith(t, exitRefused, strings.Repeat("v", size), "kv", "put", "k", "-", "--token", "1", "--endpoints", n.URL)
		if !strings.Contains(said, "the limit is 512 KiB") {
			t.Errorf("%d bytes: %s", size, said)
		}
	}
	if got, _ := exitsWith(t, exitDone, "output: json", "version", "--config", "-"); !strings.HasPrefix(got, "{") {
		t.Errorf("the configuration was not used: %s", got)
	}
	exitsWith(t, exitUsage, "timeout: 9s", "kv", "put", "k", "-", "--token", "1", "--config", "-", "--endpoints", n.URL)
	exitsWith(t, exitUsage, "", "auth", "add", "x", "--auth-file", "-")
}

func TestACutStreamFails(t *testing.T) {
	t.Parallel()
	n, cut := backupNode(t, 1)
	exitsWith(t, exitRefused, "", "snapshot", "save", "-", "--endpoints", n.URL)
	for i := range len(cut) + 1 {
		exitsWith(t, exitRefused, cut[:i], "snapshot", "restore", "-", "--yes", "--endpoints", n.URL)
	}
	if r, _ := n.last(t); r.Method != http.MethodGet {
		t.Error("a cut backup was sent")
	}
	n, _ = backupNode(t, 0)
	reader, pipe := io.Pipe()
	reader.Close()
	var said strings.Builder
	if code := run(t.Context(), []string{"snapshot", "save", "-", "--endpoints", n.URL}, nil, pipe, &said); code != exitRefused || !strings.Contains(said.String(), "closed pipe") {
		t.Errorf("into a closed pipe: exit %d: %s", code, &said)
	}
}

func TestAStalledStreamCanBeInterrupted(t *testing.T) {
	t.Parallel()
	ctx, interrupt := context.WithCancel(t.Context())
	in, out := io.Pipe()
	defer out.Close()
	go func() { out.Write([]byte{0}); interrupt() }()
	var said strings.Builder
	if code := run(ctx, []string{"snapshot", "inspect", "-"}, in, io.Discard, &said); code != exitRefused || !strings.Contains(said.String(), "interrupted") {
		t.Errorf("exit %d: %s", code, &said)
	}
}

// accessOf is the owner, group, type and mode of a file or link.
func accessOf(t *testing.T, path string) string {
	t.Helper()
	info, err := os.Lstat(path)
	if err != nil {
		t.Fatal(err)
	}
	s := info.Sys().(*syscall.Stat_t)
	return fmt.Sprint(s.Uid, s.Gid, info.Mode())
}

func TestANamedPipeIsNotReplaced(t *testing.T) {
	t.Parallel()
	from, backup := backupNode(t, 0)
	to, _ := backupNode(t, 0)
	pipe := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	want, saved := accessOf(t, pipe), make(chan int, 1)
	go func() {
		code, _, _ := command(t, "", "snapshot", "save", pipe, "--endpoints", from.URL)
		saved <- code
	}()
	exitsWith(t, exitDone, "", "snapshot", "restore", pipe, "--yes", "--endpoints", to.URL)
	exitsWith(t, exitRefused, "", "auth", "add", "x", "--auth-file", pipe)
	if _, sent := to.last(t); <-saved != exitDone || sent != backup || accessOf(t, pipe) != want {
		t.Errorf("restored %q through %s", sent, accessOf(t, pipe))
	}
}

func TestReplacedFilesKeepOwnerGroupModeAndLinks(t *testing.T) {
	t.Parallel()
	n, _ := backupNode(t, 0)
	for _, commands := range [][]string{
		{"auth add x --auth-file", "auth add y --auth-file", "auth add x --admin --replace --auth-file", "auth remove x --auth-file"},
		{"snapshot save --endpoints " + n.URL, "snapshot save --endpoints " + n.URL},
	} {
		dir := t.TempDir()
		file, link := filepath.Join(dir, "file"), filepath.Join(dir, "link")
		err := os.Symlink("file", link) // which does not exist yet
		exitsWith(t, exitDone, "", append(strings.Fields(commands[0]), link)...)
		if os.Geteuid() == 0 {
			err = errors.Join(err, os.Chown(file, 65534, 65533))
		}
		if err := errors.Join(err, os.Chmod(file, 0o440)); err != nil {
			t.Fatal(err)
		}
		want := accessOf(t, file) + accessOf(t, link)
		for _, line := range commands[1:] {
			exitsWith(t, exitDone, "", append(strings.Fields(line), link)...)
			if got := accessOf(t, file) + accessOf(t, link); got != want {
				t.Errorf("%s: got %s, want %s", line, got, want)
			}
		}
		if all, _ := os.ReadDir(dir); len(all) != 2 {
			t.Errorf("%s leaves %v", commands[0], all)
		}
	}
}
