package httpapi

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/service"
)

// newGuardedAPI is an API with permissions. The token of each principal is its name, twice.
func newGuardedAPI(t *testing.T, log hclog.Logger) *api {
	t.Helper()
	node, h := newGuardedHandler(t, log)
	return &api{t: t, node: node, handler: h, spec: loadSpec(t)}
}

func newGuardedHandler(t testing.TB, log hclog.Logger) (*memory, *Handler) {
	t.Helper()
	p := access.New()
	p.NodeSecret = strings.Repeat("n", 40)
	all := []string{""}
	for name, may := range map[string]*access.Principal{
		"reader":  {Read: []string{"jobs/"}},
		"worker":  {Acquire: []string{"jobs/"}, Write: []string{"jobs/"}, Read: []string{"jobs/"}},
		"other":   {Acquire: []string{"jobs/"}, Write: []string{"jobs/"}},
		"watcher": {Watch: []string{"jobs/"}},
		"ops":     {Admin: true},
		"archive": {Backup: true},
		"tf":      {Read: []string{"tf/"}, Acquire: []string{"tf/"}, Write: []string{"tf/"}},
		"all":     {Read: all, Acquire: all, Write: all, Watch: all, Admin: true},
	} {
		may.TokenHash = access.Hash(name + name)
		p.Principals[name] = may
	}
	path := filepath.Join(t.TempDir(), "auth.yaml")
	if err := access.Save(path, p); err != nil {
		t.Fatal(err)
	}
	source, err := access.Open(path, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	node := newMemory("n1")
	node.permissionsFile = path
	node.onRemove = func(string, bool) error { return cluster.ErrUnknownMember }
	node.onTransfer = func(string) (string, error) { return "n1", nil }
	h := New(node, Options{Version: "test", Access: source, Logger: log})
	t.Cleanup(h.Close)
	return node, h
}

// signed is the proof that a node sends this request in somebody's name.
func (a *api) signed(method, target, body, principal string) string {
	return "Fencepost-Node " + a.handler.auth.access.Policy().Prove(access.Request{Method: method, Host: "example.com", Target: target, Principal: principal}, "", []byte(body)).Basic
}

func bearer(name string) string { return "Bearer " + name + name }

// Who may call what. Every operation of the API's description has a row here: one without
// fails the test.
func TestEveryRouteHasItsPermission(t *testing.T) {
	a := newGuardedAPI(t, nil)
	const nobody, node = "nobody", "a node"
	callers := []string{nobody, "reader", "worker", "watcher", "ops", "archive", "all", node}
	rows := []struct {
		call, body string
		may        string // callers, with spaces around each; the others get 401 or 403
	}{
		{"GET /livez", "", " nobody reader worker watcher ops archive all a node "},
		{"GET /readyz", "", " nobody reader worker watcher ops archive all a node "},
		{"GET /", "", " nobody reader worker watcher ops archive all a node "},
		{"GET /ui", "", " nobody reader worker watcher ops archive all a node "},
		{"GET /ui/", "", " nobody reader worker watcher ops archive all a node "}, // it has to ask for the token first
		{"GET /ui/static/app.js", "", " nobody reader worker watcher ops archive all a node "},
		{"GET /v1/openapi.json", "", " nobody reader worker watcher ops archive all a node "},
		{"GET /metrics", "", " reader worker watcher ops archive all a node "},
		{"GET /v1/whoami", "", " reader worker watcher ops archive all a node "},
		{"GET /v1/cluster", "", " reader worker watcher ops archive all a node "},
		{"GET /v1/stream", "", " reader worker watcher ops archive all a node "},
		{"GET /v1/leases/jobs/a", "", " reader worker all a node "},
		{"GET /v1/leases/else", "", " all a node "},
		{"GET /v1/leases?prefix=jobs/", "", " reader worker all a node "},
		{"GET /v1/leases?prefix=jobs", "", " all a node "},
		{"GET /v1/leases", "", " all a node "},
		{"POST /v1/leases/jobs/a/acquire", `{"holder":"x","ttl_ms":1000}`, " worker all a node "},
		{"POST /v1/leases/else/acquire", `{"holder":"x","ttl_ms":1000}`, " all a node "},
		{"POST /v1/leases/jobs/a/renew", `{"token":1}`, " worker all a node "},
		{"POST /v1/leases/jobs/a/release", `{"token":1}`, " worker ops all a node "},
		{"POST /v1/leases/jobs/a/cancel", "", " worker ops all a node "},
		{"POST /v1/renew", `{"leases":[{"name":"jobs/a","token":1}]}`, " worker all a node "},
		{"POST /v1/renew", `{"leases":[{"name":"jobs/a","token":1},{"name":"else","token":1}]}`, " all a node "},
		{"POST /v1/unblock", `{"name":"jobs/a"}`, " ops all a node "},
		{"GET /v1/kv/jobs/k", "", " reader worker all a node "},
		{"GET /v1/kv/else", "", " all a node "},
		{"PUT /v1/kv/jobs/k", "v", " worker all a node "},
		{"DELETE /v1/kv/jobs/k", "", " worker all a node "},
		{"POST /v1/kv/jobs/k/fence", "", " worker all a node "},
		{"PUT /v1/kv/else", "v", " all a node "},
		{"GET /v1/kv?prefix=jobs/&values=true", "", " reader worker all a node "},
		{"GET /v1/kv", "", " all a node "},
		{"POST /v1/delete-prefix", `{"prefix":"jobs/gone"}`, " ops all a node "},
		{"POST /v1/delete-prefix", `{"prefix":"jobs/","dry_run":true}`, " ops all a node "},
		{"POST /v1/snapshot/saved", `{"cluster_id":"c1","index":1}`, " ops archive all a node "},
		{"POST /v1/txn", `{"token":1,"ops":[{"op":"delete","key":"jobs/k"}]}`, " worker all a node "},
		{"POST /v1/txn", `{"token":1,"ops":[{"op":"delete","key":"jobs/k"},{"op":"delete","key":"else"}]}`, " all a node "},
		{"POST /v1/txn", `{"token":1,"ops":[{"op":"check","key":"jobs/k","if_version":1}]}`, " reader worker all a node "},
		{"POST /v1/txn", `{"tokens":{"jobs/a":1},"ops":[{"op":"move","key":"jobs/k","to":"jobs/a","force":true}]}`, " all a node "},
		{"GET /tf/a", "", " all a node "},
		{"POST /tf/a?ID=x", "{}", " all a node "},
		{"DELETE /tf/a?all=true", "", " all a node "},
		{"LOCK /tf/a", `{"ID":"x","Who":"x"}`, " all a node "},
		{"UNLOCK /tf/a", "", " ops all a node "},
		{"HEAD /v1/watch?prefix=jobs/", "", " watcher all a node "},
		{"GET /v1/history/jobs/a", "", " reader worker watcher all a node "},
		{"GET /v1/history/else", "", " all a node "},
		{"GET /v1/refusals?prefix=jobs/", "", " reader worker watcher all a node "},
		{"GET /v1/refusals", "", " all a node "},
		{"HEAD /v1/watch", "", " all a node "},
		{"HEAD /v1/mirror?prefix=jobs/", "", " all a node "},
		{"POST /v1/cluster/transfer", "", " ops all a node "},
		{"POST /v1/cluster/members", `{}`, " ops all a node "},
		{"DELETE /v1/cluster/members/n9", "", " ops all a node "},
		{"GET /v1/cluster/formation", "", " ops all a node "},
		{"GET /v1/cluster/trunks/waits", "", " a node "},
		{"HEAD /v1/snapshot", "", " ops archive all a node "},
		{"POST /v1/snapshot/restore", "x", " ops all a node "},
	}
	covered, streamed := map[string]bool{}, map[string]bool{}
	for _, row := range rows {
		method, target, _ := strings.Cut(row.call, " ")
		path, _, _ := strings.Cut(target, "?")
		if r, ok := a.spec.Find(method, path); ok {
			covered[strings.Replace(method, "HEAD", "GET", 1)+" "+r.Path] = true
		}
		for _, who := range callers {
			headers := []string{"Content-Type", "application/json", "Idempotency-Key", fmt.Sprint(len(covered), who), "Fencing-Token", "1"}
			headers[3] = strings.ReplaceAll(headers[3], " ", "-")
			switch who {
			case nobody:
			case node:
				headers = append(headers, "Authorization", a.signed(method, target, row.body, ""))
			default:
				headers = append(headers, "Authorization", bearer(who))
			}
			ways := map[string]int{"plain": a.do(method, target, row.body, headers...).status}
			if line, ok := a.asLine(method, target, row.body, headers...); ok && who != node {
				streamed[line.Op] = true
				ways["on a stream"] = a.statusOnStream(line, headers...)
			}
			for way, status := range ways {
				want := strings.Contains(row.may, " "+who+" ")
				refused := status == http.StatusUnauthorized || status == http.StatusForbidden
				if refused == want || refused && (status == http.StatusUnauthorized) != (who == nobody) {
					t.Errorf("%s by %s, %s: got %d; allowed: %t", row.call, who, way, status, want)
				}
			}
		}
	}
	if len(streamed) != len(a.handler.router.streamed) {
		t.Errorf("of the operations of a stream, only these have a row: %v", streamed)
	}
	for _, op := range a.spec.Operations {
		if !covered[op.Method+" "+op.Path] {
			t.Errorf("%s %s has no row: who may call it?", op.Method, op.Path)
		}
	}
}

// A fencing token is no secret: it works only for whoever acquired the lease.
func TestATokenIsItsPrincipalsAlone(t *testing.T) {
	a := newGuardedAPI(t, nil)
	token := a.do("POST", "/v1/leases/jobs/a/acquire", `{"holder":"x","ttl_ms":60000}`, "Authorization", bearer("worker")).is(200, "").number("token")
	body := fmt.Sprintf(`{"token":%d}`, token)
	fence := []string{"Fencing-Token", fmt.Sprint(token), "Authorization", bearer("other")}
	a.do("POST", "/v1/leases/jobs/a/renew", body, "Authorization", bearer("other")).is(403, "forbidden")
	a.do("POST", "/v1/leases/jobs/a/release", body, "Authorization", bearer("other")).is(403, "forbidden")
	a.do("PUT", "/v1/kv/jobs/k", "v", fence...).is(403, "forbidden")
	a.do("POST", "/v1/txn", fmt.Sprintf(`{"token":%d,"ops":[{"op":"put","key":"jobs/k","value_base64":""}]}`, token), "Authorization", bearer("other")).is(403, "forbidden")
	fence[3] = bearer("worker")
	a.do("PUT", "/v1/kv/jobs/k", "v", fence...).is(200, "")
	// An admin can free a lease whose principal is gone.
	a.do("POST", "/v1/leases/jobs/a/release", body, "Authorization", bearer("ops")).is(200, "").has("released", true)
	// Also when its time is over, as long as it can still write.
	token = a.do("POST", "/v1/leases/jobs/a/acquire", `{"holder":"x","ttl_ms":1000}`, "Authorization", bearer("worker")).is(200, "").number("token")
	a.node.pass(1000)
	a.do("POST", "/v1/leases/jobs/a/release", fmt.Sprintf(`{"token":%d}`, token), "Authorization", bearer("ops")).is(200, "").has("released", false)
	a.do("PUT", "/v1/kv/jobs/k", "v", "Fencing-Token", fmt.Sprint(token), "Authorization", bearer("worker")).is(412, "stale_token")
}

// Nor is a place in a queue somebody else's to give up.
func TestAPlaceInTheQueueIsItsPrincipalsAlone(t *testing.T) {
	a := newGuardedAPI(t, nil)
	a.do("POST", "/v1/leases/jobs/a/acquire", `{"holder":"x","ttl_ms":60000}`, "Authorization", bearer("worker")).is(200, "")
	waits := a.start(1, "jobs/a", `{"holder":"y","wait_ms":60000}`, "Authorization", bearer("worker"))
	ticket := fmt.Sprintf(`{"ticket":%d}`, a.node.index())
	a.do("POST", "/v1/leases/jobs/a/cancel", ticket, "Authorization", bearer("other")).is(403, "forbidden")
	a.do("POST", "/v1/leases/jobs/a/cancel", ticket, "Authorization", bearer("ops")).is(200, "").has("cancelled", true)
	(<-waits).is(409, "lease_held")
}

func TestWhoAmI(t *testing.T) {
	for who, want := range map[string]string{
		"ops":     `{"principal":"ops","read":[],"acquire":[],"write":[],"watch":[],"admin":true}`,
		"archive": `{"principal":"archive","read":[],"acquire":[],"write":[],"watch":[],"admin":false,"backup":true}`,
		"worker":  `{"principal":"worker","read":["jobs/"],"acquire":["jobs/"],"write":["jobs/"],"watch":[],"admin":false}`,
		"nobody?": `{"principal":"","read":[""],"acquire":[""],"write":[""],"watch":[""],"admin":true}`,
	} {
		a := newGuardedAPI(t, nil)
		if who == "nobody?" {
			a = newAPI(t) // where nobody has to authenticate
		}
		if got := a.do("GET", "/v1/whoami", "", "Authorization", bearer(who)).is(200, ""); strings.TrimSpace(string(got.raw)) != want {
			t.Errorf("%s: got %s, want %s", who, got.raw, want)
		}
	}
}

// Whoever may use some leases hears nothing of others: not whose they are, and not their names.
func TestRefusalsDoNotTellOfOtherLeases(t *testing.T) {
	a := newGuardedAPI(t, nil)
	token := a.do("POST", "/v1/leases/secret/acquire", `{"holder":"alice","ttl_ms":60000}`, "Authorization", bearer("all")).is(200, "").number("token")
	a.do("POST", "/v1/leases/secret/release", fmt.Sprintf(`{"token":%d}`, token), "Authorization", bearer("all")).is(200, "")
	token2 := a.do("POST", "/v1/leases/secret/acquire", `{"holder":"alice","ttl_ms":60000}`, "Authorization", bearer("all")).is(200, "").number("token")
	for _, got := range []*answer{
		a.do("PUT", "/v1/kv/jobs/x", "v", "Authorization", bearer("other"), "Fencing-Token", fmt.Sprint(token), "Fencing-Lease", "secret"),
		a.do("PUT", "/v1/kv/jobs/x", "v", "Authorization", bearer("other"), "Fencing-Token", fmt.Sprint(token2), "Fencing-Lease", "jobs/a"),
		a.do("POST", "/v1/leases/jobs/a/renew", fmt.Sprintf(`{"token":%d}`, token2), "Authorization", bearer("other")),
		a.do("POST", "/v1/renew", fmt.Sprintf(`{"leases":[{"name":"jobs/a","token":%d}]}`, token2), "Authorization", bearer("other")),
	} {
		if text := string(got.raw); strings.Contains(text, "secret") || strings.Contains(text, "alice") || strings.Contains(text, "wrong_lease") {
			t.Errorf("it tells %s", text)
		}
	}
}

// Only nodes can say in whose name they ask. From others, their headers are ignored.
func TestNobodyElseSpeaksForAnother(t *testing.T) {
	a := newGuardedAPI(t, nil)
	acquire := func(headers ...string) *answer {
		t.Helper()
		return a.do("POST", "/v1/leases/jobs/a/acquire", `{"holder":"x","ttl_ms":1000}`, headers...)
	}
	acquire("Fencepost-Principal", "all", "Fencepost-Forwarded", "n2").is(401, "unauthenticated")
	acquire("Fencepost-Principal", "all", "Authorization", bearer("reader")).is(403, "forbidden")
	acquire("Authorization", "Fencepost-Node "+strings.Repeat("n", 40), "Fencepost-Principal", "all").is(401, "unauthenticated")
	acquire("Authorization", a.signed("POST", "/v1/leases/jobs/a/acquire", `{"holder":"x","ttl_ms":1000}`, "worker"), "Fencepost-Principal", "all").is(401, "unauthenticated")
	acquire("Authorization", a.signed("POST", "/v1/leases/jobs/a/acquire", `{"holder":"x","ttl_ms":1000}`, "reader"), "Fencepost-Principal", "reader").is(403, "forbidden")
	acquire("Authorization", a.signed("POST", "/v1/leases/jobs/a/acquire", `{"holder":"x","ttl_ms":1000}`, "worker"), "Fencepost-Principal", "worker").is(200, "")
	acquire("Authorization", "Bearer wrong").is(401, "unauthenticated")
	a.do("GET", "/livez", "", "Authorization", "Bearer wrong").is(401, "unauthenticated") // said at once, and not at the first lease
}

// Each refusal and each call of an admin is one line with who, what and from where, without
// any secret.
func TestAuditLog(t *testing.T) {
	var lines bytes.Buffer
	a := newGuardedAPI(t, hclog.New(&hclog.LoggerOptions{Output: &lines, Level: hclog.Info, JSONFormat: true}))
	a.do("GET", "/v1/kv/else", "", "Authorization", bearer("reader")).is(403, "forbidden")
	a.do("GET", "/v1/kv/else", "", "Authorization", "Bearer stolen").is(401, "unauthenticated")
	a.do("POST", "/v1/cluster/transfer", "", "Authorization", bearer("ops")).is(200, "")
	a.do("GET", "/v1/kv/jobs/k", "", "Authorization", bearer("reader"))
	got := lines.String()
	if strings.Count(got, "\n") != 3 {
		t.Errorf("want three lines, got\n%s", got)
	}
	for _, want := range []string{`"principal":"reader"`, `"path":"/v1/kv/else"`, `"from":"192.0.2.1:1234"`, `"principal":"ops"`, `"path":"/v1/cluster/transfer"`} {
		if !strings.Contains(got, want) {
			t.Errorf("no %s in\n%s", want, got)
		}
	}
	for _, secret := range []string{"readerreader", "opsops", "stolen", "nnnn"} {
		if strings.Contains(got, secret) {
			t.Errorf("the log has the secret %s:\n%s", secret, got)
		}
	}
}

// Web pages of other sites can't use the API through somebody's browser, be it by a form, or
// under a name that they have pointed at this node.
func TestOtherSitesPagesAreRefused(t *testing.T) {
	a := newAPI(t)
	a.handler.auth.address, a.handler.origins.address = "n1.internal:7001", "n1.internal:7001"
	for _, tt := range []struct {
		method, target string
		headers        []string
		want           int
	}{
		{"POST", "http://127.0.0.1:7001/v1/leases/a/acquire", []string{"Origin", "http://evil.example", "Sec-Fetch-Site", "cross-site"}, 403},
		{"POST", "http://127.0.0.1:7001/v1/leases/a/acquire", []string{"Origin", "http://evil.example"}, 403},
		{"GET", "http://evil.example/v1/kv", []string{"Sec-Fetch-Site", "same-origin"}, 403},
		{"POST", "http://127.0.0.1:7001/v1/leases/a/acquire", []string{"Origin", "http://127.0.0.1:7001", "Sec-Fetch-Site", "same-origin"}, 200},
		{"GET", "http://[::1]:7001/v1/kv", []string{"Sec-Fetch-Site", "none"}, 200},
		{"GET", "http://localhost:7001/v1/kv", []string{"Sec-Fetch-Site", "same-origin"}, 200},
		{"GET", "http://evil.example/v1/kv", nil, 403}, // as browsers ask for names that are not https
		{"GET", "http://127.0.0.1:7001/v1/kv", []string{"Sec-Fetch-Site", "cross-site"}, 403},
		{"GET", "http://n1.internal:7001/v1/kv", nil, 200},
		{"GET", "http://n1:7001/v1/kv", nil, 200},
		{"GET", "https://any.internal:7001/v1/kv", nil, 200}, // whose certificate the client has checked
		// A link to our web page is all that others can have.
		{"GET", "http://n1.internal:7001/ui/", []string{"Sec-Fetch-Site", "cross-site", "Sec-Fetch-Mode", "navigate", "Sec-Fetch-Dest", "document"}, 200},
		{"GET", "http://n1.internal:7001/ui", []string{"Sec-Fetch-Site", "cross-site", "Sec-Fetch-Mode", "navigate", "Sec-Fetch-Dest", "document"}, 307},
		{"GET", "http://n1.internal:7001/ui/", []string{"Sec-Fetch-Site", "cross-site", "Sec-Fetch-Mode", "navigate", "Sec-Fetch-Dest", "iframe"}, 403},
		{"GET", "http://n1.internal:7001/v1/kv", []string{"Sec-Fetch-Site", "cross-site", "Sec-Fetch-Mode", "navigate", "Sec-Fetch-Dest", "document"}, 403},
	} {
		req := httptest.NewRequest(tt.method, tt.target, strings.NewReader(map[string]string{"POST": `{"holder":"x","ttl_ms":1000}`}[tt.method]))
		for i := 0; i < len(tt.headers); i += 2 {
			req.Header.Set(tt.headers[i], tt.headers[i+1])
		}
		w := httptest.NewRecorder()
		a.handler.ServeHTTP(w, req)
		if w.Code != tt.want {
			t.Errorf("%s %s with %q: got %d %s, want %d", tt.method, tt.target, tt.headers, w.Code, w.Body, tt.want)
		}
	}
}

// The web page of one member may read at the others, and do nothing else. Nobody else's page may.
func TestPagesOfMembersMayRead(t *testing.T) {
	a := newAPI(t)
	a.node.Join(t.Context(), &fsmpb.Node{Name: "n2", Id: "n2-id", HttpAddr: "n2.internal:7001", RaftAddr: "n2:2"})
	a.node.Join(t.Context(), &fsmpb.Node{Name: "n3", Id: "n3-id", HttpAddr: "127.0.0.1:7003", RaftAddr: "n3:2"})
	for _, tt := range []struct {
		method, origin string
		status         int
		readable       bool
	}{
		{"GET", "http://n2.internal:7001", 200, true},
		{"GET", "http://127.0.0.1:7003", 200, true},
		{"GET", "http://localhost:7003", 200, true},
		{"OPTIONS", "http://n2.internal:7001", 204, true},
		{"POST", "http://n2.internal:7001", 403, false},
		{"GET", "https://n2.internal:7001", 403, false},
		{"GET", "http://n2.internal:7002", 403, false},
		{"GET", "http://evil.example", 403, false},
		{"GET", "null", 403, false}, // a value, which is served in a sandbox
		{"OPTIONS", "http://evil.example", 405, false},
	} {
		target := map[string]string{"POST": "/v1/leases/a/acquire"}[tt.method]
		req := httptest.NewRequest(tt.method, cmp.Or(target, "/v1/leases"), nil)
		req.Header.Set("Origin", tt.origin)
		req.Header.Set("Sec-Fetch-Site", "cross-site")
		req.Header.Set("Access-Control-Request-Method", "GET")
		w := httptest.NewRecorder()
		a.handler.ServeHTTP(w, req)
		want := map[bool]string{true: tt.origin}[tt.readable]
		if got := w.Header().Get("Access-Control-Allow-Origin"); got != want || w.Code != tt.status {
			t.Errorf("%s by a page of %s: %d, allowed to %q; want %d and %q", tt.method, tt.origin, w.Code, got, tt.status, want)
		}
	}
	policy := a.do("GET", "/ui/", "").is(200, "").header.Get("Content-Security-Policy")
	if !strings.Contains(policy, "connect-src 'self' http://n1 http://n2.internal:7001 http://127.0.0.1:7003") {
		t.Errorf("the policy is %s", policy)
	}
}

// What a node has signed for another one is of no use here.
func TestProofsAreForOneNode(t *testing.T) {
	a := newGuardedAPI(t, nil)
	a.handler.auth.address, a.handler.origins.address = "live:7001", "live:7001"
	for host, want := range map[string]int{"live:7001": 200, "dead:7001": 401} {
		const target = "/v1/leases/jobs/a/acquire"
		body := `{"holder":"x"}`
		r := httptest.NewRequest("POST", "http://"+host+target, strings.NewReader(body))
		r.Header.Set("Authorization", "Fencepost-Node "+a.handler.auth.access.Policy().Prove(access.Request{Method: "POST", Host: host, Target: target, Principal: "worker"}, "", []byte(body)).Basic)
		r.Header.Set("Fencepost-Principal", "worker")
		w := httptest.NewRecorder()
		if a.handler.ServeHTTP(w, r); w.Code != want {
			t.Errorf("sent to %s: %d %s", host, w.Code, w.Body)
		}
	}
}

// A watch ends when its token is replaced.
func TestAWatchEndsWithItsToken(t *testing.T) {
	a := newGuardedAPI(t, nil)
	c := &service.Caller{Authorizer: a.handler.authorizer, Principal: "watcher", Bearer: "watcherwatcher"}
	if !c.StillWatches("jobs/") {
		t.Error("a watch has ended")
	}
	if c.Bearer = "replaced"; c.StillWatches("jobs/") {
		t.Error("a watch outlives its token")
	}
}

func TestAPasswordMayEndWithALineBreak(t *testing.T) {
	a := newGuardedAPI(t, hclog.NewNullLogger())
	for _, end := range []string{"\n", "\r\n", "\r"} {
		basic := "Basic " + base64.StdEncoding.EncodeToString([]byte("user:"+strings.TrimPrefix(bearer("reader"), "Bearer ")+end))
		a.do("GET", "/v1/whoami", "", "Authorization", basic).is(200, "").has("principal", "reader")
	}
}
