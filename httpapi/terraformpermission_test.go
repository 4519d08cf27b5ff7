package httpapi

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster"
	"fencepost/httpapi/access"
	"fencepost/httpapi/wire"
)

// newStatesAPI has three states whose names are nested, and an ordinary key among their keys.
// The principal "all" may do everything, and "p" everything with one prefix and with the leases "own" and "notes".
func newStatesAPI(t *testing.T, s *spec, prefix string) *api {
	t.Helper()
	policy := access.New()
	for name, prefixes := range map[string][]string{"all": {""}, "p": {prefix, "own", "notes"}} {
		policy.Principals[name] = &access.Principal{TokenHash: access.Hash(name + name), Read: prefixes, Acquire: prefixes, Write: prefixes, Watch: prefixes}
	}
	path := filepath.Join(t.TempDir(), "auth.yaml")
	if err := access.Save(path, policy); err != nil {
		t.Fatal(err)
	}
	source, err := access.Open(path, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	node := newMemory("n1")
	a := &api{t: t, node: node, handler: New(nodeWithRefusals{node}, Options{Access: source}), spec: s}
	t.Cleanup(a.handler.Close)

	all := asPrincipal{a, "all"}
	for _, name := range nestedStates() {
		saveRun(all, "/"+name, "A")
		saveRun(all, "/"+name, "B")
		all.do("POST", "/"+name+"?ID=A", from("late")).is(409, "lease_lost")
	}
	large := make([]byte, 300_000) // it has several parts
	_, _ = rand.Read(large)
	all.do("LOCK", "/tf/network", lock("C", "alice@a")).is(200, "")
	all.do("POST", "/tf/network?ID=C", fmt.Sprintf(`{"from":"%x"}`, large)).is(200, "")
	all.do("UNLOCK", "/tf/network", "").is(200, "")
	token := all.do("POST", "/v1/leases/notes/acquire", `{"holder":"x"}`).is(200, "").number("token")
	all.do("PUT", "/v1/kv/tf/network/2026", "notes", "Fencing-Token", token10(token)).is(200, "")
	return a
}

func nestedStates() []string { return []string{"tf/network", "tf/network/0", "tf/network/prod"} }

// nodeWithRefusals has a refused upload of each state in its history.
type nodeWithRefusals struct{ *memory }

func (nodeWithRefusals) History(_ context.Context, q cluster.HistoryQuery) (a cluster.HistoryAnswer, _ error) {
	for i, name := range nestedStates() {
		if key := name + "/1"; strings.HasPrefix(key, q.Prefix) {
			a.Refusals.Records = append(a.Refusals.Records, cluster.HistoryRecord{Index: uint64(i + 2), Token: 1, Key: key, Lease: name, KeyLease: name})
		}
	}
	return a, nil
}

// asPrincipal sends each request with a principal's auth token.
type asPrincipal struct {
	api  *api
	name string
}

func (p asPrincipal) do(method, target, body string, headers ...string) *answer {
	p.api.t.Helper()
	return p.api.do(method, target, body, append(headers, "Authorization", bearer(p.name))...)
}

// listKeys reads all pages of a list.
func (p asPrincipal) listKeys(prefix string, limit int) (keys []wire.Key) {
	p.api.t.Helper()
	for after := ""; ; {
		var page wire.Keys
		got := p.do("GET", fmt.Sprintf("/v1/kv?prefix=%s&limit=%d&after=%s", prefix, limit, url.QueryEscape(after)), "").is(200, "")
		if err := json.Unmarshal(got.raw, &page); err != nil {
			p.api.t.Fatal(err)
		}
		keys = append(keys, page.Keys...)
		if page.Next == "" {
			return keys
		}
		if len(page.Keys) != limit || page.Next != page.Keys[limit-1].Key {
			p.api.t.Fatalf("a page of %d keys that is not the last: %s", limit, got.raw)
		}
		after = page.Next
	}
}

func TestEveryWayToAStateMakesTheSameDecision(t *testing.T) {
	spec := loadSpec(t)
	for prefix, allowed := range map[string][]string{
		"tf/":             {"tf/network", "tf/network/0", "tf/network/prod"},
		"tf/network":      {"tf/network", "tf/network/0", "tf/network/prod"},
		"tf/network/":     {"tf/network/0", "tf/network/prod"},
		"tf/network/0":    {"tf/network/0"},
		"tf/network/prod": {"tf/network/prod"},
		"tf/network/0/":   nil,
		"tf/network/.":    nil,
		"tf/network/2":    nil,
	} {
		if testing.Short() && prefix != "tf/network/" && prefix != "tf/network/0" {
			continue
		}
		t.Run(prefix, func(t *testing.T) {
			a := newStatesAPI(t, spec, prefix)
			p := asPrincipal{a, "p"}
			token := p.do("POST", "/v1/leases/own/acquire", `{"holder":"x"}`).is(200, "").number("token")
			events := string(p.do("GET", "/v1/watch?from=1&follow=false&prefix="+prefix, "").is(200, "").raw)
			var readable []string
			for _, k := range (asPrincipal{a, "all"}).listKeys("tf/", 100) {
				may := slices.Contains(allowed, k.Lease) || k.Lease == "notes" && strings.HasPrefix(k.Key, prefix)
				if may {
					readable = append(readable, k.Key)
				}
				if watched := strings.Contains(events, `"key":"`+k.Key+`"`); watched != may {
					t.Errorf("a watch shows %s: got %v, want %v", k.Key, watched, may)
				}
				wantDecision(t, p, k.Key, token, may)
			}
			for _, limit := range []int{1, 2, 100} {
				var listed []string
				for _, k := range p.listKeys(prefix, limit) {
					listed = append(listed, k.Key)
				}
				if !slices.Equal(listed, readable) {
					t.Errorf("in pages of %d: got %v, want %v", limit, listed, readable)
				}
			}
			refusals, _ := p.do("GET", "/v1/refusals?prefix="+prefix, "").is(200, "").body["refusals"].([]any)
			if len(refusals) != len(allowed) {
				t.Errorf("the history has %v, want one refusal for each of %v", refusals, allowed)
			}
			for _, name := range nestedStates() {
				may := slices.Contains(allowed, name)
				if refusal := `"lease":"` + name + `"`; strings.Contains(events, refusal) != may {
					t.Errorf("a watch shows %s: want %v: %s", refusal, may, events)
				}
				if !may {
					p.do("GET", "/"+name, "").is(403, "forbidden")
					p.do("PUT", "/v1/kv/"+name+"/10", "in the way", "Fencing-Token", token10(token)).is(403, "forbidden")
					p.do("PUT", "/v1/kv/"+name+"/.next", "in the way", "Fencing-Token", token10(token)).is(403, "forbidden")
					continue
				}
				saveRun(p, "/"+name, "D")
				p.do("GET", "/"+name, "").is(200, "").has("from", "D")
				p.do("DELETE", "/"+name+"?all=true", "").is(200, "").has("deleted", true)
			}
		})
	}
}

// wantDecision tries every call that names a key. The token is of another lease, so no write succeeds.
func wantDecision(t *testing.T, p asPrincipal, key string, token uint64, may bool) {
	t.Helper()
	txn := func(op string) string { return fmt.Sprintf(`{"token":%d,"ops":[{"key":%q,%s}]}`, token, key, op) }
	for _, c := range []struct{ method, target, body string }{
		{"GET", "/v1/kv/" + key, ""},
		{"GET", "/v1/kv/" + url.PathEscape(key), ""},
		{"GET", "/v1/kv/" + key + "?consistency=stale", ""},
		{"HEAD", "/v1/kv/" + key, ""},
		{"PUT", "/v1/kv/" + key, "v"},
		{"DELETE", "/v1/kv/" + key, ""},
		{"POST", "/v1/kv/" + key + "/fence", ""},
		{"POST", "/v1/txn", txn(`"op":"check","if_version":1`)},
		{"POST", "/v1/txn", txn(`"op":"put","value_base64":""`)},
		{"POST", "/v1/txn", txn(`"op":"delete"`)},
		{"POST", "/v1/txn", txn(`"op":"move","open":true`)},
	} {
		got := p.do(c.method, c.target, c.body, "Fencing-Token", token10(token))
		if denied := got.status == 403; denied == may || got.status == 400 {
			t.Errorf("%s %s %s: got %d, want permitted: %v", c.method, c.target, c.body, got.status, may)
		}
		line, ok := p.api.asLine(c.method, c.target, c.body, "Fencing-Token", token10(token), "Idempotency-Key", rand.Text())
		if !ok {
			continue
		}
		if status := p.api.statusOnStream(line, "Authorization", bearer(p.name)); (status == 403) == may || status == 400 {
			t.Errorf("%s %s %s on a stream: got %d, want permitted: %v", c.method, c.target, c.body, status, may)
		}
	}
}
