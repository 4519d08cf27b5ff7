package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"math/big"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// What is taken is JSON, and means the same to encoding/json.
func FuzzBody(f *testing.F) {
	for _, s := range []string{
		`{"holder":"h"}`, `{"holder":"h","ttl_ms":5000,"wait_ms":0,"metadata":{"a":"b","":"\u00e9\ud83d\ude00"},"slots":1,"take":1,"grace_ms":0}`,
		`{"holder":"\"\\\/\b\f\n\r\t"}`, `{"holder":"h","ttl_ms":1e3}`, ` { "holder" : "h" } `, `{"holder":"h","holder":"h"}`, `{"holder":"\ud800\u0041"}`,
		`{"leases":[{"name":"a","token":1}]}`, `{"token":1,"ops":[{"op":"put","key":"k","value_base64":"AQ=="}]}`, `{"holder":"h"}}`, `[[[[[[`, "{\"\x00",
		"\ufeff" + `{"metadata":{"a":null,"b":"c"},"holder":"h","slots":2.0,"take":null}`, `{"tokens":{"a":1,"b":2.0},"ops":[{"op":"fence","key":"k","lease":"a"}]}`,
	} {
		f.Add([]byte(s))
	}
	h := New(newMemory("n1"), Options{})
	f.Fuzz(func(t *testing.T, data []byte) {
		if rs, e := h.decodeRenewals(data); e == nil {
			var w wire.RenewManyRequest
			unmarshal(t, data, &w)
			for i, r := range rs {
				if got := (wire.Renewal{Name: r.Name, Token: r.Token, TTLMS: r.TtlMs}); got != w.Leases[i] {
					t.Fatalf("got %+v, want %+v", got, w.Leases[i])
				}
			}
		}
		if c, _, e := h.decodeTxn(data); e == nil {
			var w wire.TxnRequest
			unmarshal(t, data, &w)
			tokens := map[string]uint64{}
			for _, t := range c.Tokens {
				tokens[t.Lease] = t.Token
			}
			if w.Token != 0 {
				w.Tokens = map[string]uint64{w.Lease: w.Token}
			}
			if !maps.Equal(tokens, w.Tokens) || len(c.Ops) != len(w.Ops) {
				t.Fatalf("got %v, want %+v", c, w)
			}
		}
		q, e := h.limits.decodeAcquire(data)
		if e != nil {
			if e.field == "" || e.detail == "" {
				t.Fatalf("an error that names nothing: %+v", e)
			}
			return
		}
		w := wire.AcquireRequest{TTLMS: h.limits.DefaultTTLMS, Slots: 1, Take: 1}
		unmarshal(t, data, &w)
		if !reflect.DeepEqual(*q, w) {
			t.Fatalf("got %+v, want %+v", *q, w)
		}
	})
}

func unmarshal(t *testing.T, data []byte, into any) {
	t.Helper()
	data = bytes.TrimPrefix(data, []byte("\ufeff"))
	var tree any
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	if err := d.Decode(&tree); err != nil || !json.Valid(data) {
		t.Fatalf("%q was taken, but: %v", data, err)
	}
	plain, _ := json.Marshal(plainTree(tree))
	d = json.NewDecoder(bytes.NewReader(plain))
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		t.Fatalf("%q was taken, but: %v", data, err)
	}
}

// plainTree drops the members that are null, and writes whole numbers in digits.
func plainTree(tree any) any {
	switch v := tree.(type) {
	case map[string]any:
		for name, member := range v {
			if v[name] = plainTree(member); member == nil {
				delete(v, name)
			}
		}
	case []any:
		for i := range v {
			v[i] = plainTree(v[i])
		}
	case json.Number:
		if n, ok := new(big.Rat).SetString(string(v)); ok && n.IsInt() {
			return n.Num()
		}
	}
	return tree
}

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
			w := httptest.NewRecorder()
			x := &exchange{h: h, w: recorder{ResponseWriter: w}, r: &http.Request{Method: method, URL: u, RequestURI: target, Header: http.Header{}}, route: h.metrics.unrouted}
			x.path, _ = rawTarget(x.r)
			ok := h.find(x)
			if !ok && (w.Code < 400 || w.Code >= 500) {
				t.Fatalf("%s %q: answered %d", method, target, w.Code)
			}
			return x.name, ok
		}
		for _, name := range []string{a, b} {
			good := h.limits.checkName("name", name) == nil
			for _, written := range []string{url.PathEscape(name), escapeAll(name), strings.ReplaceAll(url.PathEscape(name), "%2F", "/")} {
				for _, call := range [][2]string{{"GET", "/v1/leases/" + written}, {"POST", "/v1/leases/" + written + "/renew"}, {"PUT", "/v1/kv/" + written}, {"POST", "/v1/kv/" + written + "/fence"}} {
					if got, ok := find(call[0], call[1]); ok != good || ok && got != name {
						t.Fatalf("%s %s: got %q %v, want %q %v", call[0], call[1], got, ok, name, good)
					}
				}
			}
			// As it is, it may mean another name, but never a bad one.
			if got, ok := find("GET", "/v1/leases/"+name); ok && h.limits.checkName("name", got) != nil {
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
			path, _ := rawTarget(r)
			public := slices.Contains([]string{"/", "/ui", "/livez", "/readyz", "/v1/openapi.json"}, path) || strings.HasPrefix(path, "/ui/")
			if w.Code < 400 && !public {
				t.Fatalf("a stranger got %d %s", w.Code, w.Body)
			}
		}
	})
}
