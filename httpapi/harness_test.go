package httpapi

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/cluster/backup"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/scripts/testkit/memcluster"
	"fencepost/scripts/testkit/openapi"
)

// memory is a node that is a cluster of its own, and whose clock only moves when told.
// A hook that is set is called in place of the method.
type memory struct {
	*memcluster.Node
	onAcquire  func(*fsmpb.Acquire) (cluster.Reply[*fsmpb.Outcome], error)
	onClaim    func(*fsmpb.Acquire, uint64) bool
	onUnclaim  func(*fsmpb.Acquire, uint64)
	onWrite    func(*fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error)
	onRenew    func() error
	seeRenew   func([]*fsmpb.Renewal)
	onRead     func() error
	onUnblock  func() error
	onJoin     func(*fsmpb.Node) error
	onBackup   func() (*backup.Backup, error)
	onRestore  func(*backup.Spool, cluster.RestoreOptions) (cluster.Restored, error)
	onRemove   func(name string, force bool) error
	onTransfer func(to string) (string, error)
	ready      error
	live       error

	permissionsFile string
	spoolDir        string // "": the system's, which other test processes share

	nowMS atomic.Uint64
	state *fsm.State // for a look when no request is under way

	mu     sync.Mutex // guards what follows
	status cluster.Status
}

func newMemory(name string) *memory {
	c, m := memcluster.New(), &memory{}
	c.Clock = m.nowMS.Load
	c.See(func(s *fsm.State) { m.state = s })
	m.Node = c.Node(name)
	m.status = m.Node.Status()
	m.status.LeaderURL, m.status.Term = "http://"+name+".test", 3
	return m
}

// pass lets cluster time pass, and ends what is due.
func (m *memory) pass(ms uint64) {
	m.nowMS.Add(ms)
	m.Apply(&fsmpb.Command{Op: &fsmpb.Command_Advance{Advance: &fsmpb.Advance{}}})
}

func (m *memory) Status() cluster.Status {
	now := m.Node.Status()
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.status
	s.Index, s.ClockMS, s.Watchers = now.Index, now.ClockMS, now.Watchers
	return s
}

func (m *memory) Acquire(ctx context.Context, received time.Time, c *fsmpb.Acquire, options cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], error) {
	if m.onAcquire != nil {
		return m.onAcquire(c)
	}
	return m.Node.Acquire(ctx, received, c, options)
}

func (m *memory) Claim(c *fsmpb.Acquire, attempt uint64) bool { return m.onClaim(c, attempt) }

func (m *memory) Unclaim(c *fsmpb.Acquire, attempt uint64) { m.onUnclaim(c, attempt) }

func (m *memory) Write(ctx context.Context, received time.Time, c *fsmpb.Write) (cluster.Reply[*fsmpb.Outcome], error) {
	if m.onWrite != nil {
		return m.onWrite(c)
	}
	return m.Node.Write(ctx, received, c)
}

func (m *memory) Renew(ctx context.Context, rs []*fsmpb.Renewal, options cluster.RenewOptions) (cluster.Reply[[]*fsmpb.Outcome], error) {
	if m.seeRenew != nil {
		m.seeRenew(rs)
	}
	if m.onRenew != nil {
		return cluster.Reply[[]*fsmpb.Outcome]{}, m.onRenew()
	}
	if !m.Status().IsLeader {
		return cluster.Reply[[]*fsmpb.Outcome]{}, cluster.ErrNoLeader
	}
	return m.Node.Renew(ctx, rs, options)
}

func (m *memory) Read(ctx context.Context, stale bool, see func(*fsm.State)) (cluster.ReadInfo, error) {
	if m.onRead != nil && !stale {
		return cluster.ReadInfo{}, m.onRead()
	}
	info, err := m.Node.Read(ctx, stale, see)
	info.Lag = 12 * time.Millisecond
	return info, err
}

func (m *memory) Members(context.Context) ([]cluster.Member, error) {
	return []cluster.Member{{Name: m.status.Name, ID: m.status.ID, Voter: true, Leader: m.status.IsLeader, Healthy: true}}, nil
}

func (m *memory) Join(_ context.Context, n *fsmpb.Node) error {
	if m.onJoin != nil {
		return m.onJoin(n)
	}
	m.Apply(&fsmpb.Command{Op: &fsmpb.Command_SetNode{SetNode: &fsmpb.SetNode{ClusterId: "c1", Node: n}}})
	return nil
}

func (m *memory) Correct(ctx context.Context, n *fsmpb.Node) error {
	if !slices.ContainsFunc(m.state.Nodes(), func(have *fsmpb.Node) bool { return have.Id == n.Id }) {
		return cluster.ErrRemoved
	}
	return m.Join(ctx, n)
}

func (m *memory) Remove(_ context.Context, name string, force bool) error {
	return m.onRemove(name, force)
}

func (m *memory) Transfer(_ context.Context, to string) (string, error) { return m.onTransfer(to) }

func (m *memory) Unblock(ctx context.Context, received time.Time, c *fsmpb.Unblock) (cluster.Reply[*fsmpb.Outcome], error) {
	if m.onUnblock != nil {
		if err := m.onUnblock(); err != nil {
			return cluster.Reply[*fsmpb.Outcome]{}, err
		}
	}
	return m.Node.Unblock(ctx, received, c)
}

func (m *memory) Ready() error { return m.ready }
func (m *memory) Live() error  { return m.live }

// api is a handler under test. Every answer is held against the OpenAPI
// document.
type api struct {
	t       *testing.T
	node    *memory
	handler *Handler
	spec    *spec
}

func newAPI(t *testing.T) *api {
	t.Helper()
	return newAPIOf(t, loadSpec(t))
}

func newAPIOf(t *testing.T, s *spec) *api {
	t.Helper()
	node := newMemory("n1")
	h := New(node, Options{Version: "test"})
	t.Cleanup(h.Close)
	return &api{t: t, node: node, handler: h, spec: s}
}

// answer is what came back.
type answer struct {
	t      *testing.T
	status int
	header http.Header
	raw    []byte
	body   map[string]any // if it is JSON
}

// do sends a request; headers come as name, value, name, value.
func (a *api) do(method, target, body string, headers ...string) *answer {
	a.t.Helper()
	var r io.Reader
	if body != "" {
		r = strings.NewReader(body)
	}
	req := httptest.NewRequest(method, target, r)
	for i := 0; i < len(headers); i += 2 {
		req.Header.Add(headers[i], headers[i+1])
	}
	w := httptest.NewRecorder()
	a.handler.ServeHTTP(w, req)
	return a.spec.check(a.t, req, w.Code, w.Header(), w.Body.Bytes())
}

// is checks the status and the code of a problem ("" for a success).
func (a *answer) is(status int, code string) *answer {
	a.t.Helper()
	if got, _ := a.body["code"].(string); a.status != status || got != code {
		a.t.Fatalf("got %d %q, want %d %q: %s", a.status, got, status, code, a.raw)
	}
	if code != "" && a.body["detail"] == nil {
		a.t.Errorf("the refusal has no detail: %s", a.raw)
	}
	return a
}

// has checks fields of the body: name, value, name, value; numbers are float64.
func (a *answer) has(fields ...any) *answer {
	a.t.Helper()
	for i := 0; i < len(fields); i += 2 {
		want := fields[i+1]
		if n, ok := want.(int); ok {
			want = float64(n)
		}
		if n, ok := want.(uint64); ok {
			want = float64(n)
		}
		if got, ok := a.body[fields[i].(string)]; !ok || got != want {
			a.t.Errorf("field %s: got %v, want %v in %s", fields[i], got, want, a.raw)
		}
	}
	return a
}

func (a *answer) number(field string) uint64 {
	a.t.Helper()
	n, ok := a.body[field].(float64)
	if !ok {
		a.t.Fatalf("field %s is no number in %s", field, a.raw)
	}
	return uint64(n)
}

// spec is the OpenAPI document.
type spec struct{ *openapi.Document }

func loadSpec(t *testing.T) *spec {
	t.Helper()
	s, err := parseSpecOnce()
	if err != nil {
		t.Fatal(err)
	}
	return s
}

var parseSpecOnce = sync.OnceValues(parseSpec)

func parseSpec() (*spec, error) {
	document, err := openapi.Parse(openAPIDocument)
	return &spec{document}, err
}

// check holds an answer against the document, and the rules for all answers.
func (s *spec) check(t *testing.T, req *http.Request, status int, header http.Header, raw []byte) *answer {
	t.Helper()
	a := &answer{t: t, status: status, header: header, raw: raw}
	media := header.Get("Content-Type")
	if (media == "application/json" || media == "application/problem+json") && req.Method != http.MethodHead {
		if err := json.Unmarshal(raw, &a.body); err != nil {
			t.Fatalf("%s %s: %v in %q", req.Method, req.RequestURI, err, raw)
		}
	}
	for _, name := range []string{"Fencepost-Node", "Fencepost-Index", "X-Request-Id"} {
		if header.Get(name) == "" {
			t.Errorf("%s %s: %d without %s", req.Method, req.RequestURI, status, name)
		}
	}
	if got := header.Get("Cache-Control"); got != "no-store" {
		t.Errorf("Cache-Control: got %q", got)
	}
	if status >= 400 && media != "application/problem+json" && status != http.StatusLocked { // which has the lock
		t.Errorf("%s %s: %d is %q", req.Method, req.RequestURI, status, media)
	}
	path, _, _ := strings.Cut(req.RequestURI, "?")
	route, ok := s.Find(req.Method, path)
	if !ok {
		if status != http.StatusNotFound && status != http.StatusMethodNotAllowed {
			t.Errorf("%s %s is not in the document, and was answered %d", req.Method, path, status)
		}
		return a
	}
	if req.Method == http.MethodHead {
		return a
	}
	if err := s.CheckAnswer(route, status, header, raw); err != nil {
		t.Errorf("%s %s: %d is not as documented: %v\n%s", req.Method, req.RequestURI, status, err, raw)
	}
	return a
}
