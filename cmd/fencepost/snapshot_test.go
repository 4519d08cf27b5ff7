package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fencepost/fsm"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// What is not whole is refused by the command before it is sent, and a stream
// that is cut off leaves no file.
func TestSnapshotCommandsRefuseDamage(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	dir := t.TempDir()
	file := filepath.Join(dir, "backup")
	token := c.API.Acquire("l", time.Minute)
	nodes.Expect(t, "write", c.API.Put("k", token, strings.Repeat("v", 10_000)), 200, "", "")
	if code, stdout, stderr := command(t, "", "snapshot", "save", file, "--endpoints", c.Nodes[0].URL()); code != exitDone || !strings.Contains(stdout, "1 keys") {
		t.Fatalf("save: %d %s %s", code, stdout, stderr)
	}
	whole, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if s, err := os.Stat(file); err != nil || s.Mode().Perm() != 0o600 {
		t.Errorf("others may read the backup: %v %v", s.Mode(), err)
	}
	before := c.Nodes[0].Do("GET", "/v1/cluster", "").Number("floor")
	for name, content := range map[string][]byte{
		"half": whole[:len(whole)/2], "empty": {}, "flipped": append(append([]byte{}, whole[:5000]...), append([]byte{whole[5000] ^ 1}, whole[5001:]...)...),
	} {
		bad := filepath.Join(dir, name)
		if err := os.WriteFile(bad, content, 0o600); err != nil {
			t.Fatal(err)
		}
		for _, verb := range []string{"inspect", "restore"} {
			if code, _, stderr := command(t, "", "snapshot", verb, bad, "--endpoints", c.Nodes[0].URL()); code != exitRefused || !strings.Contains(stderr, "damaged") {
				t.Errorf("%s of %s: %d %s", verb, name, code, stderr)
			}
		}
		nodes.Expect(t, "upload", c.Nodes[0].Do("POST", "/v1/snapshot/restore", string(content)), 400, "invalid_request", "")
	}
	if after := c.Nodes[0].Do("GET", "/v1/cluster", "").Number("floor"); after != before {
		t.Errorf("floor %d, was %d", after, before)
	}
	if left, _ := filepath.Glob(filepath.Join(c.Nodes[0].Dir, "*.spool")); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
	code, _, _ := command(t, "", "snapshot", "save", filepath.Join(dir, "none"), "--endpoints", "http://127.0.0.1:1", "--timeout", "1s")
	if code != exitUnavailable {
		t.Errorf("save from nobody: %d", code)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "none*")); len(left) > 0 {
		t.Errorf("left behind: %v", left)
	}
}

func emptyBackupFile(t *testing.T) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "backup")
	f, err := os.Create(file)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := fsm.New().Snapshot().WriteBackup(f, "c", 0); err != nil {
		t.Fatal(err)
	}
	f.Close()
	return file
}

// A script may start empty nodes and restore at once, before they listen.
func TestSaveAndRestoreWaitForNodesThatAreStarting(t *testing.T) {
	t.Parallel()
	closed := fmt.Sprintf("127.0.0.1:%d", testtools.BasePort(t, 0))
	for _, args := range [][]string{{"restore", "--yes", emptyBackupFile(t)}, {"save", filepath.Join(t.TempDir(), "backup")}} {
		ctx, cancel := context.WithTimeout(t.Context(), 3*defaultConnectTimeout)
		var stderr strings.Builder
		run(ctx, append([]string{"snapshot", "--endpoints", closed}, args...), strings.NewReader(""), io.Discard, &stderr)
		if ctx.Err() == nil {
			t.Errorf("%s gave up before its timeout: %s", args[0], &stderr)
		}
		cancel()
	}
}

// A restore ends all leases, so it asks first. No answer, any other answer and Ctrl-C are a no.
func TestRestoreAsksFirst(t *testing.T) {
	file := emptyBackupFile(t)
	n := newFakeNode(t, map[string]http.HandlerFunc{"POST /v1/snapshot/restore": jsonAnswer(wire.Restored{Restored: true, Index: 9, ClusterID: "c"})})
	restore := []string{"snapshot", "restore", file, "--endpoints", n.URL}
	for _, answer := range []string{"", "y\n", "no\nyes\n"} {
		code, prompt, stderr := command(t, answer, restore...)
		if code != exitRefused || !strings.Contains(prompt, "jobs can run again") || !strings.Contains(stderr, "nothing was changed") {
			t.Errorf("after %q: exit %d, %s%s", answer, code, prompt, stderr)
		}
	}
	if code, _, _ := command(t, "yes\n", append(restore, "-o", "json")...); code != exitUsage {
		t.Errorf("JSON without --yes: exit %d", code)
	}
	interrupted, cancel := context.WithCancel(t.Context())
	cancel()
	never, end := io.Pipe()
	defer end.Close()
	if code := run(interrupted, restore, never, io.Discard, io.Discard); code != exitRefused {
		t.Errorf("after Ctrl-C: exit %d", code)
	}
	if len(n.requests) != 0 {
		t.Fatalf("%d requests before anybody said yes", len(n.requests))
	}
	for _, agreed := range [][]string{restore, append(restore, "--yes")} {
		if code, stdout, stderr := command(t, "yes\n", agreed...); code != exitDone || !strings.Contains(stdout, "restored") {
			t.Errorf("exit %d: %s%s", code, stdout, stderr)
		}
	}
}

func TestSnapshotCommandsNameCommonMistakes(t *testing.T) {
	t.Parallel()
	exitsWith(t, exitUsage, "", "snapshot", "save", "", "--endpoints", newFakeNode(t, nil).URL)
	gzipped := "\x1f\x8b\x08" + strings.Repeat("\x00", 100)
	if code, _, stderr := command(t, gzipped, "snapshot", "inspect", "-"); code == exitDone || !strings.Contains(stderr, "gzip") {
		t.Errorf("a compressed backup: exit %d: %s", code, stderr)
	}
}

func TestBackupsDoNotCountDeletedKeys(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	token := c.API.Acquire("l", time.Hour)
	for _, key := range []string{"gone/1", "gone/2", "gone/3", "a", "b"} {
		nodes.Expect(t, "write", c.API.Put(key, token, ""), 200, "", "")
	}
	file := filepath.Join(t.TempDir(), "backup")
	endpoints := "--endpoints=" + c.Nodes[0].URL()
	expectCommand(t, nil, exitDone, "deleted 3 keys", "kv", "delete-prefix", "gone/", "--yes", endpoints)

	expectCommand(t, nil, exitDone, "\n2 keys", "snapshot", "save", file, endpoints)
	expectCommand(t, nil, exitDone, `"keys": 2,`, "snapshot", "inspect", file, "-o", "json")
	expectCommand(t, strings.NewReader("no\n"), exitRefused, "has 2 keys", "snapshot", "restore", file, endpoints)
	expectCommand(t, nil, exitDone, "restored 2 keys", "snapshot", "restore", file, "--yes", endpoints) // from the API's answer

	content, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if header, err := fsm.PeekBackup(bytes.NewReader(content)); err != nil || header.Keys != 5 {
		t.Errorf("got %v, %v, want a header that counts all 5 records", header, err)
	}
}
