package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/forward"
)

// Every good name goes to one record, however it is written; and what the path
// of one reaches is its own record only.
func FuzzNames(f *testing.F) {
	for _, s := range [][2]string{{"a/b", "a%2Fb"}, {"renew", "a/renew"}, {"..", "%2e%2e"}, {"a b", "a+b"}, {"ä", "a\u0308"}, {"%", "%25"}, {"a//b", "a/b"}, {"?", "#"}} {
		f.Add(s[0], s[1])
	}
	node := newMemory("n1")
	h := New(node, Options{})
	f.Fuzz(func(t *testing.T, a, b string) {
		find := func(method, target string) (string, bool) {
			if strings.ContainsAny(target, " \r\n") {
				return "", false
			}
			u, err := url.ParseRequestURI(target)
			if err != nil {
				return "", false
			}
			_, name, err := h.router.find(&http.Request{Method: method, URL: u, RequestURI: target}, http.Header{}, &h.limits)
			if err != nil && h.problemOf(err, false, false, "", "").Status >= 500 {
				t.Fatalf("%s %q: %v", method, target, err)
			}
			return name, err == nil
		}
		for _, name := range []string{a, b} {
			good := h.limits.CheckName("name", name) == nil
			for _, written := range []string{url.PathEscape(name), escapeAll(name), strings.ReplaceAll(url.PathEscape(name), "%2F", "/")} {
				for _, call := range [][2]string{{"GET", "/v1/leases/" + written}, {"POST", "/v1/leases/" + written + "/renew"}, {"PUT", "/v1/kv/" + written}, {"POST", "/v1/kv/" + written + "/fence"}} {
					if got, ok := find(call[0], call[1]); ok != good || ok && got != name {
						t.Fatalf("%s %s: got %q %v, want %q %v", call[0], call[1], got, ok, name, good)
					}
				}
			}
			// As it is, it may mean another name, but never a bad one.
			if got, ok := find("GET", "/v1/leases/"+name); ok && h.limits.CheckName("name", got) != nil {
				t.Fatalf("GET %q reaches %q", name, got)
			}
		}
	})
}

// No request breaks the server, whatever its line, headers and body are: it gets an answer that
// the API knows. And a caller without a token changes nothing and learns nothing.
func FuzzRequest(f *testing.F) {
	for _, s := range []string{
		"GET /v1/leases?prefix=a&limit=2&after=b HTTP/1.1\r\nHost: n1\r\n\r\n",
		"GET /v1/kv?values=true&consistency=stale HTTP/1.1\r\nHost: n1\r\n\r\n",
		"GET /v1/watch?kind=kv,refused&from=1&renewals=true HTTP/1.1\r\nHost: n1\r\nLast-Event-ID: 7\r\n\r\n",
		"PUT /v1/kv/a%2Fb HTTP/1.1\r\nHost: n1\r\nFencing-Token: 2\r\nFencing-Guard: held\r\nFencing-Lease: l\r\nFencing-Open: true\r\nIf-Match: \"3\"\r\nIdempotency-Key: k\r\nContent-Length: 1\r\n\r\nv",
		"DELETE /v1/kv/k HTTP/1.1\r\nHost: n1\r\nFencing-Token: 2\r\nIf-None-Match: *\r\n\r\n",
		"POST /v1/leases/l/acquire HTTP/1.1\r\nHost: n1\r\nContent-Type: application/json\r\nFencepost-Claim: 1\r\nContent-Length: 28\r\n\r\n{\"holder\":\"h\",\"ttl_ms\":1000}",
		"POST /v1/txn HTTP/1.1\r\nHost: n1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n",
		"POST /v1/snapshot/restore?confirm_jump=true&above=9 HTTP/1.1\r\nHost: n1\r\nContent-Length: 1\r\n\r\nx",
		"POST /v1/cluster/join HTTP/1.1\r\nHost: n1\r\nContent-Length: 2\r\n\r\n{}",
		"DELETE /v1/cluster/members/n2?force=true HTTP/1.1\r\nHost: n1\r\nAuthorization: Fencepost-Node 1.2.3\r\nFencepost-Principal: ops\r\n\r\n",
		"GET /metrics HTTP/1.1\r\nHost: n1\r\nAuthorization: Bearer x\r\n\r\n",
		"GET / HTTP/1.1\r\nHost: n1\r\n\r\n",
		"GET /ui/index.html HTTP/1.1\r\nHost: n1\r\n\r\n",
	} {
		f.Add([]byte(s))
	}
	openNode := newMemory("n1")
	openNode.onClaim = func(*fsmpb.Acquire, uint64) bool { return true }
	openNode.onUnclaim = func(*fsmpb.Acquire, uint64) {}
	openNode.onRemove = func(string, bool) error { return cluster.ErrUnknownMember }
	openNode.onTransfer = func(string) (string, error) { return "n1", nil }
	openHandler := New(openNode, Options{})
	guardedNode, guarded := newGuardedHandler(f, nil)
	f.Fuzz(func(t *testing.T, data []byte) {
		for _, h := range []*Handler{openHandler, guarded} {
			r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(data)))
			if err != nil {
				return
			}
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond) // of waits and watches
			defer cancel()
			index := guardedNode.Status().Index
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r.WithContext(ctx))
			if w.Code == http.StatusInternalServerError || w.Code >= 400 && r.Method != http.MethodHead && !json.Valid(w.Body.Bytes()) {
				t.Fatalf("%d %q", w.Code, w.Body)
			}
			if h == openHandler {
				continue
			}
			if guardedNode.Status().Index != index {
				t.Fatalf("a stranger has changed something: %d %s", w.Code, w.Body)
			}
			path, _ := forward.RawTarget(r)
			public := slices.Contains([]string{"/", "/ui", "/livez", "/readyz", "/v1/openapi.json"}, path) || strings.HasPrefix(path, "/ui/")
			if w.Code < 400 && !public {
				t.Fatalf("a stranger got %d %s", w.Code, w.Body)
			}
		}
	})
}
