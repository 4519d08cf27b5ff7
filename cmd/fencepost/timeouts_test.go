package main

import (
	"context"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"fencepost/httpapi/wire"
)

// neverAnswer reads a request, and waits until the client gives up.
func neverAnswer(_ http.ResponseWriter, r *http.Request) {
	io.Copy(io.Discard, r.Body)
	<-r.Context().Done()
}

func TestATimeoutNamesItsFlag(t *testing.T) {
	t.Parallel()
	silent := newFakeNode(t, map[string]http.HandlerFunc{"GET /v1/snapshot": neverAnswer, "POST /v1/delete-prefix": neverAnswer})
	stalling := newFakeNode(t, map[string]http.HandlerFunc{"GET /v1/snapshot": func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set(wire.HeaderNode, "n1")
		io.WriteString(w, "FENCEPOST BACKUP\n")
		http.NewResponseController(w).Flush()
		neverAnswer(w, r)
	}})
	dir := t.TempDir()
	for name, tt := range map[string]struct {
		url  string
		args []string
		code int
		says string
	}{
		"save":               {silent.URL, []string{"snapshot", "save", filepath.Join(dir, "a")}, exitUnavailable, "take a backup"},
		"save with --keep":   {silent.URL, []string{"snapshot", "save", dir, "--keep=1"}, exitUnavailable, "take a backup"},
		"save that stalls":   {stalling.URL, []string{"snapshot", "save", filepath.Join(dir, "b")}, exitRefused, "is incomplete"},
		"dry run":            {silent.URL, []string{"kv", "delete-prefix", "a/", "--dry-run"}, exitUnavailable, "delete prefix"},
		"deletion under way": {silent.URL, []string{"kv", "delete-prefix", "a/", "--yes", "--as-of=5"}, exitUnknown, "--as-of 5"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			code, _, stderr := command(t, "", append(tt.args, "--timeout=2s", "--endpoints", tt.url)...)
			named := strings.Contains(stderr, "timed out after 2s (--timeout") && !strings.Contains(stderr, "canceled")
			if code != tt.code || !named || !strings.Contains(stderr, tt.says) {
				t.Errorf("got exit code %d, want %d with the timeout and %q: %s", code, tt.code, tt.says, stderr)
			}
		})
	}
}

func TestAnInterruptionIsNoTimeout(t *testing.T) {
	t.Parallel()
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	node := newFakeNode(t, map[string]http.HandlerFunc{"GET /v1/snapshot": func(w http.ResponseWriter, r *http.Request) {
		interrupt()
		neverAnswer(w, r)
	}})
	args := []string{"snapshot", "save", filepath.Join(t.TempDir(), "a"), "--timeout=1h", "--endpoints", node.URL}
	var stderr strings.Builder
	code := run(ctx, args, strings.NewReader(""), io.Discard, &stderr)
	if code != exitUnavailable || strings.Contains(stderr.String(), "timed out") {
		t.Errorf("exit code %d: %s", code, &stderr)
	}
}
