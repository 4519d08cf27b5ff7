package main

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"fencepost/httpapi/wire"
)

func TestTransferTakesTheDeprecatedFlag(t *testing.T) {
	t.Parallel()
	n := newFakeNode(t, map[string]http.HandlerFunc{"POST /v1/cluster/transfer": jsonAnswer(wire.Transferred{Leader: "n2"})})
	code, stdout, stderr := command(t, "", "--endpoints", n.URL, "cluster", "transfer", "--to", "n2", "-o", "json")
	if _, body := n.last(t); code != exitDone || !strings.Contains(body, `"n2"`) || !json.Valid([]byte(stdout)) || !strings.Contains(stderr, "deprecated") {
		t.Errorf("exit code %d, request %s, stdout %q, stderr %q", code, body, stdout, stderr)
	}
	if code, _, stderr := command(t, "", "--endpoints", n.URL, "cluster", "transfer", "n3", "--to", "n2"); code != exitUsage {
		t.Errorf("two different nodes: exit code %d, stderr %q", code, stderr)
	}
}

// A node of 0.1.0 knows only the current name.
func TestWatchTranslatesTheDeprecatedKind(t *testing.T) {
	t.Parallel()
	n := newFakeNode(t, nil)
	_, _, stderr := command(t, "", "--endpoints", n.URL, "watch", "--kind", "refusal")
	if r, _ := n.last(t); r.URL.Query().Get("kind") != wire.WatchRefused || !strings.Contains(stderr, "deprecated") {
		t.Errorf("request %s, stderr %q", r.URL, stderr)
	}
}
