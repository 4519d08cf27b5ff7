package main

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

func TestP9_StaleReadsWithoutAMajority(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	token := c.API.Acquire("db", time.Hour)
	nodes.Expect(t, "put", c.API.Put("k", token, "value"), 200, "", "")
	survivor := c.Nodes[2]
	c.API.AwaitKey(survivor, "k", "value")
	c.Kill(c.Nodes[:2]...)
	expect := func(command string, wantCode int, wantOut, wantErr string) {
		t.Helper()
		var out, errs bytes.Buffer
		args := append(strings.Fields(command), "--stale", "--endpoints", c.Endpoints())
		code := run(t.Context(), args, strings.NewReader(""), &out, &errs)
		if code != wantCode || !strings.Contains(out.String(), wantOut) || !strings.Contains(errs.String(), wantErr) {
			t.Errorf("%s: got exit %d, %q and %q; want %d, %q and %q", command, code, &out, &errs, wantCode, wantOut, wantErr)
		}
	}

	const behind = "This is a stale read: it may be"
	for command, want := range map[string]string{"kv get k": "value", "kv list": "\nk ", "leases": "\ndb ", "leases db": "\ndb "} {
		expect(command+" --timeout 2m", 0, want, behind)
		expect(command+" --timeout 2m -o json", 0, `"lag_ms": `, behind)
	}
	expect("kv get missing --timeout 2m", exitRefused, "", behind)

	c.Kill(survivor)
	c.Launch(survivor)
	poll.Eventually(t, "the survivor answers", func() bool {
		return survivor.Do("GET", "/v1/kv/k?consistency=stale", "").Header.Get("Fencepost-Lag-Ms") == "1000000000000"
	})
	for _, command := range []string{"kv get k", "kv list", "leases"} {
		expect(command+" --timeout 500ms", exitUnavailable, "", "unavailable")
	}
}

func TestP9_TheVariableOfHistoryMakesNoOtherReadStale(t *testing.T) {
	c := testtools.StartNodes(t, 1)
	nodes.Expect(t, "put", c.API.Put("k", c.API.Acquire("db", time.Hour), "value"), 200, "", "")
	t.Setenv("FENCEPOST_STALE", "true")
	for _, command := range []string{"kv get k", "kv list", "leases"} {
		var out, errs bytes.Buffer
		args := append(strings.Fields(command), "-o", "json", "--endpoints", c.Endpoints())
		code := run(t.Context(), args, strings.NewReader(""), &out, &errs)
		if code != 0 || strings.Contains(out.String(), "lag_ms") {
			t.Errorf("%s: got exit %d, %q and %q; want a linearizable read", command, code, &out, &errs)
		}
	}
}
