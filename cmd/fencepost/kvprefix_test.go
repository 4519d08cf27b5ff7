package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// expectCommand runs a command line, and returns all that it printed.
func expectCommand(t *testing.T, stdin io.Reader, want int, words string, args ...string) string {
	t.Helper()
	var out strings.Builder
	if code := run(t.Context(), append(args, "--timeout=2m"), stdin, &out, &out); code != want || !strings.Contains(out.String(), words) {
		t.Fatalf("fencepost %s: exit %d, want %d with %q in: %.2000s", strings.Join(args, " "), code, want, words, &out)
	}
	return out.String()
}

// slowAnswer calls before, and then types yes.
type slowAnswer struct{ before func() }

func (s slowAnswer) Read(p []byte) (int, error) {
	s.before()
	return copy(p, "yes\n"), io.EOF
}

func TestP5_DeleteByPrefix(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	at := "--endpoints=" + c.Nodes[0].URL()
	former, other := c.API.Acquire("a", time.Hour), c.API.Acquire("b", time.Hour)
	c.API.FillKeys(former, "t/a", 1100)
	c.API.FillKeys(other, "t/b", 1100)
	c.API.FillKeys(other, "t2", 1)
	c.API.Release("a", former)
	current := c.API.Acquire("a", time.Hour)

	expectCommand(t, nil, exitUsage, "the prefix is empty", "kv", "delete-prefix", "", "--yes", at)
	expectCommand(t, nil, exitUsage, "PREFIX is missing", "kv", "delete-prefix", "--yes", at)
	expectCommand(t, nil, exitRefused, "must be UTF-8", "kv", "delete-prefix", "t\xff", "--yes", at)
	expectCommand(t, nil, exitUsage, "--as-of", "kv", "delete-prefix", "t/", "--yes", "--as-of=", at)
	expectCommand(t, strings.NewReader(""), exitRefused, "and 2190 more", "kv", "delete-prefix", "t/", at)
	expectCommand(t, nil, exitDone, `"bytes": 11000,`, "kv", "delete-prefix", "t/", "--dry-run", "-o", "json", at)
	listed := expectCommand(t, nil, exitDone, `would delete 2200 keys with prefix "t/"`, "kv", "delete-prefix", "t/", "--dry-run", "--yes", at)
	if got := strings.Count(listed, "\nt/"); got != 2200 {
		t.Errorf("the dry run listed %d keys, want 2200", got)
	}

	rewrite := slowAnswer{func() { c.API.Put("t/b7", other, "rewritten") }}
	done := expectCommand(t, rewrite, exitDone, "kept 1 key written since", "kv", "delete-prefix", "t/", at)
	if !strings.Contains(done, "deleted 2199 keys") {
		t.Errorf("got %s", done)
	}
	if left := c.Nodes[0].Do("GET", "/v1/kv", "").List("keys"); len(left) != 2 || left[0]["key"] != "t/b7" || left[1]["key"] != "t20" {
		t.Errorf("left are %v, want t/b7 and t20", left)
	}
	if got := strings.Count(string(c.Nodes[0].Do("GET", "/v1/watch?kind=kv&from=1&follow=false", "").Raw), `"kind":"deleted"`); got != 2199 {
		t.Errorf("a watcher saw %d deletions, want 2199", got)
	}
	if late := c.API.Put("t/a1", former, "late"); late.Text("code") != "stale_token" {
		t.Errorf("the former holder's write got %v", late)
	}
	if foreign := c.API.Put("t/b1", current, "mine"); foreign.Text("code") != "wrong_lease" {
		t.Errorf("another lease's write got %v", foreign)
	}
	if own := c.API.Put("t/b1", other, "again"); own.Status != http.StatusOK {
		t.Errorf("the holder's write got %v", own)
	}
}

// The second step's answer is lost, and after that the node refuses.
func TestAnInterruptedDeletionByPrefixCanBeRepeated(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	token := c.API.Acquire("a", time.Hour)
	c.API.FillKeys(token, "t/", 2500)
	target, _ := url.Parse(c.Nodes[0].URL())
	node := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(target) }}
	var steps atomic.Int64
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get(wire.HeaderIdempotencyKey) == "" {
			if r.URL.Path != "/v1/delete-prefix" { // or the client learns the node's own address
				http.NotFound(w, r)
				return
			}
			node.ServeHTTP(w, r)
			return
		}
		switch steps.Add(1) {
		case 1:
			node.ServeHTTP(hideLeader{w}, r)
		case 2:
			node.ServeHTTP(httptest.NewRecorder(), r)
			problemAnswer(wire.Problem{Code: wire.CodeOutcomeUnknown})(w, r)
		default:
			problemAnswer(wire.Problem{Code: wire.CodeForbidden})(w, r)
		}
	}))
	defer proxy.Close()

	said := expectCommand(t, nil, exitUnknown, "stopped after deleting at least 1000 keys", "kv", "delete-prefix", "t/", "--yes", "--endpoints", proxy.URL)
	c.API.Put("t/0", token, "written since")
	advice := regexp.MustCompile(`--as-of \d+`).FindString(said)
	expectCommand(t, nil, exitDone, "deleted 500 keys", append(strings.Fields("kv delete-prefix t/ --yes "+advice), "--endpoints", c.Nodes[0].URL())...)
	if left := c.Nodes[0].Do("GET", "/v1/kv", "").List("keys"); len(left) != 1 {
		t.Errorf("left are %v, want t/0", left)
	}
}

// hideLeader keeps a client at the proxy.
type hideLeader struct{ http.ResponseWriter }

func (w hideLeader) WriteHeader(status int) {
	w.Header().Del(wire.HeaderLeader)
	w.ResponseWriter.WriteHeader(status)
}

func TestP15_DeleteByPrefixAtTheQuotas(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1, "--max-data-bytes=1048576", "--max-leases=1", "--max-requests=8")
	token, value := c.API.Acquire("a", time.Hour), strings.Repeat("v", 400<<10)
	c.API.Put("t/1", token, value)
	c.API.Put("t/2", token, value)
	refused := func(a nodes.Reply, flag string) bool {
		return a.Text("code") == "quota_reached" && strings.Contains(a.Text("detail"), flag)
	}
	if a := c.API.Put("t/3", token, value); !refused(a, "--max-data-bytes") {
		t.Fatalf("the data is not full: %v", a)
	}
	if a := c.Nodes[0].Do("POST", "/v1/leases/b/acquire", `{"holder":"h"}`); !refused(a, "--max-leases") {
		t.Fatalf("the leases are not full: %v", a)
	}
	n := 0
	poll.Eventually(t, "the requests are full", func() bool {
		n++
		return refused(c.API.Put("small", token, "v", "Idempotency-Key", fmt.Sprint(n)), "--max-requests")
	})
	expectCommand(t, nil, exitDone, "deleted 2 keys", "kv", "delete-prefix", "t/", "--yes", "--endpoints", c.Nodes[0].URL())
	if m := regexp.MustCompile(`(?m)^fencepost_data_bytes \d{1,3}$`); !m.Match(c.Nodes[0].Do("GET", "/metrics", "").Raw) {
		t.Error("the values still count")
	}
}
