package main

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"fencepost/cmd/fencepost/internal/bench"
	"fencepost/httpapi/wire"
)

func TestBenchPrintsItsCells(t *testing.T) {
	t.Parallel()
	var leader string
	n := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/v1/cluster":
			jsonAnswer(wire.Cluster{Leader: "n1", Nodes: []wire.Node{{Name: "n1", Leader: true, HTTPAddr: leader}}})(w, r)
		case strings.HasSuffix(r.URL.Path, "/renew"):
			problemAnswer(wire.Problem{Code: wire.CodeOverloaded})(w, r)
		default:
			jsonAnswer(map[string]any{"token": 7, "version": 7, "deleted": true, "released": true})(w, r) // will do for all calls
		}
	}))
	leader = n.Listener.Addr().String()
	n.Start()
	defer n.Close()
	args := []string{"bench", "--endpoints", n.URL, "--duration", "100ms", "--clients", "1,3"}
	code, stdout, stderr := command(t, "", append(args, "--works", "read", "--rate", "100", "--shared-clients", "2", "-o", "json")...)
	var got struct{ Results []bench.Cell }
	if err := json.Unmarshal([]byte(stdout), &got); err != nil || code != exitDone || len(got.Results) != 2 || got.Results[1].Clients != 3 || got.Results[1].SharedClients != 2 || got.Results[1].Rate != 100 {
		t.Errorf("exit %d: %s%s", code, stdout, stderr)
	}
	code, stdout, stderr = command(t, "", append(args, "--works", "renew")...)
	if code != exitRefused || !strings.Contains(stdout, "OPS/S") || !strings.Contains(stdout, "renew") || !strings.Contains(stderr, "overloaded") {
		t.Errorf("without any success: exit %d: %s%s", code, stdout, stderr)
	}
}
