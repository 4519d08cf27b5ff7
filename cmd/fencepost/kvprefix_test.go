package main

import (
	"encoding/json"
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

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/poll"
)

// fillKeys writes the keys prefix0, prefix1 and so on, each with the value "value".
func (c *processes) fillKeys(token uint64, prefix string, count int) {
	for from := 0; from < count; from += 128 {
		txn := wire.TxnRequest{Token: token}
		for i := from; i < min(from+128, count); i++ {
			txn.Ops = append(txn.Ops, wire.TxnOp{Op: wire.OpPut, Key: fmt.Sprint(prefix, i), ValueBase64: new("dmFsdWU=")})
		}
		body, _ := json.Marshal(txn)
		c.mustDo("POST", "/v1/txn", string(body))
	}
}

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
	c := startProcesses(t, 1)
	at := "--endpoints=" + c.nodes[0].url
	former, other := c.mustAcquire("a", time.Hour), c.mustAcquire("b", time.Hour)
	c.fillKeys(former, "t/a", 1100)
	c.fillKeys(other, "t/b", 1100)
	c.fillKeys(other, "t2", 1)
	c.release("a", former)
	current := c.mustAcquire("a", time.Hour)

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

	rewrite := slowAnswer{func() { c.put("t/b7", other, "rewritten") }}
	done := expectCommand(t, rewrite, exitDone, "kept 1 key written since", "kv", "delete-prefix", "t/", at)
	if !strings.Contains(done, "deleted 2199 keys") {
		t.Errorf("got %s", done)
	}
	if left := c.get(c.nodes[0], "/v1/kv").list("keys"); len(left) != 2 || left[0]["key"] != "t/b7" || left[1]["key"] != "t20" {
		t.Errorf("left are %v, want t/b7 and t20", left)
	}
	if got := strings.Count(string(c.get(c.nodes[0], "/v1/watch?kind=kv&from=1&follow=false").raw), `"kind":"deleted"`); got != 2199 {
		t.Errorf("a watcher saw %d deletions, want 2199", got)
	}
	if late := c.put("t/a1", former, "late"); late.text("code") != "stale_token" {
		t.Errorf("the former holder's write got %v", late)
	}
	if foreign := c.put("t/b1", current, "mine"); foreign.text("code") != "wrong_lease" {
		t.Errorf("another lease's write got %v", foreign)
	}
	if own := c.put("t/b1", other, "again"); own.status != http.StatusOK {
		t.Errorf("the holder's write got %v", own)
	}
}

// The second step's answer is lost, and after that the node refuses.
func TestAnInterruptedDeletionByPrefixCanBeRepeated(t *testing.T) {
	t.Parallel()
	c := startProcesses(t, 1)
	token := c.mustAcquire("a", time.Hour)
	c.fillKeys(token, "t/", 2500)
	target, _ := url.Parse(c.nodes[0].url)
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
	c.put("t/0", token, "written since")
	advice := regexp.MustCompile(`--as-of \d+`).FindString(said)
	expectCommand(t, nil, exitDone, "deleted 500 keys", append(strings.Fields("kv delete-prefix t/ --yes "+advice), "--endpoints", c.nodes[0].url)...)
	if left := c.get(c.nodes[0], "/v1/kv").list("keys"); len(left) != 1 {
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
	c := startProcesses(t, 1, "--max-data-bytes=1048576", "--max-leases=1", "--max-requests=8")
	token, value := c.mustAcquire("a", time.Hour), strings.Repeat("v", 400<<10)
	c.put("t/1", token, value)
	c.put("t/2", token, value)
	refused := func(a answer, flag string) bool {
		return a.text("code") == "quota_reached" && strings.Contains(a.text("detail"), flag)
	}
	if a := c.put("t/3", token, value); !refused(a, "--max-data-bytes") {
		t.Fatalf("the data is not full: %v", a)
	}
	if a := c.do(c.nodes[0], "POST", "/v1/leases/b/acquire", `{"holder":"h"}`); !refused(a, "--max-leases") {
		t.Fatalf("the leases are not full: %v", a)
	}
	n := 0
	poll.Eventually(t, "the requests are full", func() bool {
		n++
		return refused(c.put("small", token, "v", "Idempotency-Key", fmt.Sprint(n)), "--max-requests")
	})
	expectCommand(t, nil, exitDone, "deleted 2 keys", "kv", "delete-prefix", "t/", "--yes", "--endpoints", c.nodes[0].url)
	if m := regexp.MustCompile(`(?m)^fencepost_data_bytes \d{1,3}$`); !m.Match(c.get(c.nodes[0], "/metrics").raw) {
		t.Error("the values still count")
	}
}

// The count stays exact although the leader is killed halfway, and the holder keeps its lease.
func TestP11_DeleteByPrefixOverAFailover(t *testing.T) {
	if testing.Short() {
		t.Skip("long")
	}
	t.Parallel()
	const count = 30_000
	c := startProcesses(t, 3)
	token := c.mustAcquire("a", time.Hour)
	c.fillKeys(token, "t/", count)
	fp, err := client.New([]string{c.nodes[0].url, c.nodes[1].url, c.nodes[2].url})
	if err != nil {
		t.Fatal(err)
	}
	defer fp.Close()
	steps := 0
	sum, err := fp.DeletePrefix(t.Context(), "t/", client.DeletePrefixOptions{Progress: func(*wire.DeletedPrefix) error {
		if steps++; steps == 10 {
			c.kill(c.leader())
		}
		return nil
	}})
	if err != nil || sum.Count != count || sum.Bytes != 5*count || steps != 30 {
		t.Fatalf("got %+v in %d steps, %v; want %d keys in 30", sum, steps, err, count)
	}
	if left := c.mustDo("GET", "/v1/kv", "").list("keys"); len(left) > 0 {
		t.Errorf("%d keys are left", len(left))
	}
	c.mustDo("POST", "/v1/leases/a/renew", fmt.Sprintf(`{"token":%d}`, token))
}
