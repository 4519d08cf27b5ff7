package httpapi

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/cluster/certs"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/connection"
	"fencepost/httpapi/internal/trunk"
	"fencepost/httpapi/wire"
	"fencepost/internal/peers"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/testca"
)

// trunked is a leader and a follower in fake time, with permissions, TLS and client certificates.
type trunked struct {
	leader, follower *api
	plain            *http.Transport // the follower's way to the leader
	ca               *testca.CA
	followerDir      string // has its certificate
	leaderClientsDir string // has the CA of the leader's clients

	mu      sync.Mutex      // guards what follows
	written []*bytes.Buffer // by the follower, for each connection
}

// tappedConn records what is written to a connection.
type tappedConn struct {
	*tls.Conn
	mu      *sync.Mutex
	written *bytes.Buffer
}

func (c tappedConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	c.written.Write(b)
	c.mu.Unlock()
	return c.Conn.Write(b)
}

// Close sends no alert, which would block on a pipe while the other side sends its own.
func (c tappedConn) Close() error { return c.NetConn().Close() }

const asAll = "Bearer allall"

func withTrunks(t *testing.T, run func(t *testing.T, c *trunked)) {
	bubble.Test(t, func(t *testing.T) {
		c := &trunked{ca: testca.New(t), followerDir: t.TempDir(), leaderClientsDir: t.TempDir()}
		start := func(name, dir, clientsDir string, nodes http.RoundTripper) *api {
			cert, key := c.ca.Issue(dir, name, time.Now(), time.Now().Add(24*time.Hour), name)
			source, err := certs.Open(certs.Files{Cert: cert, Key: key, CA: c.ca.Write(dir), ClientCA: c.ca.Write(clientsDir)}, certs.Options{})
			if err != nil {
				t.Fatal(err)
			}
			node, guarded := newGuardedHandler(t, nil)
			go guarded.auth.access.Run(t.Context())
			h := New(node, Options{Access: guarded.auth.access, TLS: source, Nodes: nodes})
			t.Cleanup(h.Close)
			return &api{t: t, node: node, handler: h, spec: loadSpec(t)}
		}
		c.leader = start("n1", t.TempDir(), c.leaderClientsDir, nil)
		listener := &pipes{conns: make(chan net.Conn), closed: make(chan struct{})}
		server := NewServer(c.leader.handler)
		go server.Serve(tls.NewListener(listener, c.leader.handler.auth.tls.ServerConfig()))
		defer server.Close()

		c.plain = peers.NewTransport(nil, time.Second)
		c.plain.DialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			raw, err := listener.dial(ctx, network, address)
			if err != nil {
				return nil, err
			}
			secured, _, err := c.follower.handler.auth.tls.Client(ctx, raw, "n1")
			if err != nil {
				return nil, err
			}
			c.mu.Lock()
			defer c.mu.Unlock()
			c.written = append(c.written, new(bytes.Buffer))
			return tappedConn{secured, &c.mu, c.written[len(c.written)-1]}, nil
		}
		c.follower = start("n2", c.followerDir, t.TempDir(), c.plain)
		c.follower.node.status.IsLeader, c.follower.node.status.LeaderURL = false, "https://n1"
		c.warmUp()
		run(t, c)
		c.follower.handler.Close()
		c.leader.handler.Close()
		time.Sleep(time.Minute)
	})
}

// warmUp has the follower open all of its trunks.
func (c *trunked) warmUp() {
	c.ask("GET", "/v1/leases/warm-up", "")
	c.ask("POST", "/v1/leases/warm-up/release", `{"token":1}`)
	c.ask("POST", "/v1/leases/warm-up/acquire", `{"holder":"h","wait_ms":1}`, "Idempotency-Key", "warm-up")
	synctest.Wait()
}

// ask sends a request to the follower, as a principal that may do everything.
func (c *trunked) ask(method, target, body string, headers ...string) *answer {
	c.follower.t.Helper()
	return c.follower.do(method, target, body, append(headers, "Authorization", asAll)...)
}

// ways returns how each request with this id has gone to the leader: "plain", or the traffic of its trunk.
func (c *trunked) ways(requestID string) (ways []string) {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	plainMark := "X-Request-Id: " + requestID + "\r\n"
	frameMark := fmt.Sprintf("X-Request-Id\x00%c%s", len(requestID), requestID)
	for _, written := range c.written {
		plain, onTrunk, _ := strings.Cut(written.String(), "Upgrade: "+trunk.Protocol)
		ways = append(ways, slices.Repeat([]string{"plain"}, strings.Count(plain, plainMark))...)
		_, traffic, _ := strings.CutLast(plain, trunk.Path)
		traffic, _, _ = strings.Cut(traffic, " ")
		ways = append(ways, slices.Repeat([]string{traffic}, strings.Count(onTrunk, frameMark))...)
	}
	slices.Sort(ways)
	return ways
}

// openings returns how often the follower has asked for a trunk.
func (c *trunked) openings() (n int) {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, written := range c.written {
		n += strings.Count(written.String(), "Upgrade: "+trunk.Protocol)
	}
	return n
}

// ownTrunk opens a trunk with the follower's credentials, on which a test can send anything.
func (c *trunked) ownTrunk() func(method, target, body string, headers ...string) (status int, err error) {
	t := c.leader.t
	transport := &trunk.Transport{
		Traffic: trunk.Waits, Plain: c.plain, Timeout: time.Minute, Credentials: func() any { return nil },
		Sign: func(r *http.Request) { SignNode(c.follower.handler.auth.access, r) },
	}
	return func(method, target, body string, headers ...string) (int, error) {
		r, _ := http.NewRequestWithContext(t.Context(), method, "https://n1"+target, strings.NewReader(body))
		for i := 0; i < len(headers); i += 2 {
			r.Header.Set(headers[i], headers[i+1])
		}
		resp, err := transport.RoundTrip(r)
		if err != nil {
			return 0, err
		}
		defer resp.Body.Close()
		_, err = io.Copy(io.Discard, resp.Body)
		return resp.StatusCode, err
	}
}

func TestP7_EachKindOfRequestGoesItsOwnWay(t *testing.T) {
	withTrunks(t, func(t *testing.T, c *trunked) {
		token := token10(c.ask("POST", "/v1/leases/l/acquire", `{"holder":"h","ttl_ms":600000}`).number("token"))
		large := strings.Repeat("x", trunk.MaxRequestBytes+1)
		renewal := `{"name":"l","token":` + token + `}`
		for i, tt := range []struct{ method, target, body, ways string }{
			{"POST", "/v1/leases/a/acquire", acquireBody, "ordinary"},
			{"POST", "/v1/leases/b/acquire", `{"holder":"h","wait_ms":1000}`, "waits"},
			{"GET", "/v1/leases/l", "", "ordinary"},
			{"PUT", "/v1/kv/small", "v", "ordinary"},
			{"GET", "/v1/kv/small", "", "ordinary"},
			{"HEAD", "/v1/kv/small", "", "ordinary"},
			{"PUT", "/v1/kv/large", large, "plain"},
			{"PUT", "/v1/kv/large-with-headers", large[100:], "plain"},
			{"GET", "/v1/kv/large", "", "ordinary plain"},
			{"POST", "/v1/kv/small/fence", "", "ordinary"},
			{"DELETE", "/v1/kv/small", "", "ordinary"},
			{"POST", "/v1/txn", `{"token":` + token + `,"ops":[{"op":"fence","key":"z"}]}`, "ordinary"},
			{"POST", "/v1/leases/l/renew", `{"token":` + token + `}`, "urgent"},
			{"POST", "/v1/renew", `{"leases":[` + renewal + `]}`, "urgent"},
			{"POST", "/v1/renew", `{"leases":[` + renewal + strings.Repeat(" ", trunk.MaxUrgentBytes-100) + `]}`, "plain"},
			{"POST", "/v1/leases/c/cancel", "", "urgent"},
			{"GET", "/v1/leases", "", "plain"},
			{"GET", "/v1/kv", "", "plain"},
			{"GET", "/v1/cluster", "", "plain"},
			{"LOCK", "/tf/state", `{"ID":"x","Who":"x"}`, "plain"},
			{"POST", "/v1/leases/l/release", `{"token":` + token + `}`, "urgent"},
		} {
			id := fmt.Sprint("request-", i)
			got := c.ask(tt.method, tt.target, tt.body, "X-Request-Id", id, "Idempotency-Key", id, "Fencing-Token", token)
			if ways := strings.Join(c.ways(id), " "); ways != tt.ways || got.status != http.StatusOK {
				t.Errorf("%s %s went as %q, want %q; its answer: %d %.200s", tt.method, tt.target, ways, tt.ways, got.status, got.raw)
			}
		}
		if got := c.ask("GET", "/v1/kv/large-with-headers", ""); string(got.raw) != large[100:] {
			t.Errorf("%d bytes were stored", len(got.raw))
		}

		grantsToClaim(&pair{leader: c.leader.node})
		c.leader.node.onClaim = func(*fsmpb.Acquire, uint64) bool { return false }
		c.leader.node.onUnclaim = func(*fsmpb.Acquire, uint64) {}
		c.ask("POST", "/v1/leases/l/acquire", `{"holder":"h","wait_ms":1000}`, "X-Request-Id", "claimed").is(504, "outcome_unknown")
		if ways := c.ways("claimed"); !slices.Equal(ways, []string{"urgent", "urgent", "waits"}) || c.openings() != 3 {
			t.Errorf("a wait, its claim and its unclaim went as %v, and %d trunks were opened", ways, c.openings())
		}
	})
}

// A change can't be repeated, so its answer must fit into a frame.
func TestTheLargestAnswersToChangesFitATrunk(t *testing.T) {
	withTrunks(t, func(t *testing.T, c *trunked) {
		limits := c.leader.handler.limits
		token := token10(c.ask("POST", "/v1/leases/l/acquire", acquireBody).number("token"))
		var ops []string
		for i := range limits.TxnOps {
			ops = append(ops, fmt.Sprintf(`{"op":"fence","key":"%s%d"}`, strings.Repeat("<", 90), i))
		}
		const lost = `{"name":"<","token":1}`
		for target, body := range map[string]string{
			"/v1/leases/m/acquire": `{"holder":"h","metadata":{"m":"` + strings.Repeat("<", limits.MetadataBytes-1) + `"}}`,
			"/v1/txn":              `{"token":` + token + `,"ops":[` + strings.Join(ops, ",") + `]}`,
			"/v1/renew":            `{"leases":[{"name":"l","token":` + token + `}` + strings.Repeat(","+lost, (trunk.MaxUrgentBytes-600)/(len(lost)+1)) + `]}`,
		} {
			id := target[len(target)-3:]
			got := c.ask("POST", target, body, "X-Request-Id", id)
			if ways := c.ways(id); got.status != http.StatusOK || slices.Contains(ways, "plain") || len(got.raw) > trunk.MaxAnswerBytes*2/3 {
				t.Errorf("%s went as %v, and got %d with %d bytes", target, ways, got.status, len(got.raw))
			}
		}
	})
}

func TestARequestOnATrunkMayDoNoMoreThanAPlainOne(t *testing.T) {
	withTrunks(t, func(t *testing.T, c *trunked) {
		send := c.ownTrunk()
		const target = "/v1/leases/jobs/a/acquire"
		signed := func(body, principal string) []string {
			proof := c.leader.handler.auth.access.Policy().Prove(access.Request{Method: "POST", Host: "n1", Target: target, Principal: principal}, "", []byte(body)).Basic
			return []string{"Authorization", "Fencepost-Node " + proof, wire.HeaderPrincipal, principal, wire.HeaderForwarded, "n2"}
		}
		before := c.leader.node.index()
		for name, tt := range map[string]struct {
			headers []string
			want    int
		}{
			"without a signature":       {[]string{wire.HeaderForwarded, "n2", wire.HeaderPrincipal, "all"}, 401},
			"signed for another body":   {signed(`{"holder":"i"}`, "worker"), 400},
			"signed for somebody else":  {append(signed(acquireBody, "reader"), wire.HeaderPrincipal, "worker"), 401},
			"for one without the right": {signed(acquireBody, "reader"), 403},
		} {
			if got, err := send("POST", target, acquireBody, tt.headers...); got != tt.want || c.leader.node.index() != before {
				t.Errorf("%s: got %d, %v; want %d", name, got, err, tt.want)
			}
		}
		for _, other := range []string{"/v1/watch", "/v1/mirror", "/v1/kv", "/v1/snapshot", "/tf/a", wire.StreamPath, trunk.Path + "waits"} {
			if got, err := send("GET", other, "", "Authorization", asAll); got != 400 {
				t.Errorf("%s: got %d, %v; want 400", other, got, err)
			}
		}
		if got, err := send("POST", target, acquireBody, signed(acquireBody, "worker")...); got != 200 || c.openings() != 4 {
			t.Errorf("a proper request: got %d, %v, after %d openings", got, err, c.openings())
		}
	})
}

func TestANodeCannotOpenATrunkForAClient(t *testing.T) {
	a := newGuardedAPI(t, nil)
	const target = trunk.Path + "waits"
	upgrade := []string{"Connection", "Upgrade", "Upgrade", trunk.Protocol}
	a.do("GET", target, "", append(upgrade, "Authorization", a.signed("GET", target, "", "all"), wire.HeaderPrincipal, "all")...).is(403, "forbidden")
	open := newAPI(t)
	open.invalid("Upgrade", "GET", target, "")
	open.invalid("traffic", "GET", trunk.Path+"other", "", upgrade...)
}

func TestATrunkEndsWithItsCertificateOrNodeSecret(t *testing.T) {
	for name, outdate := range map[string]func(t *testing.T, c *trunked){
		"the secret is replaced": func(_ *testing.T, c *trunked) {
			c.leader.editPermissions(func(p *access.Policy) { p.NodeSecret, p.OldNodeSecret = access.NewSecret(), p.NodeSecret })
			c.leader.editPermissions(func(p *access.Policy) { p.OldNodeSecret = "" })
		},
		"the CA is dropped": func(t *testing.T, c *trunked) {
			testca.New(t).Write(c.leaderClientsDir)
			if err := c.leader.handler.auth.tls.Reload(); err != nil {
				t.Fatal(err)
			}
		},
	} {
		withTrunks(t, func(t *testing.T, c *trunked) {
			send := c.ownTrunk()
			if got, err := send("GET", "/v1/leases/l", "", "Authorization", asAll); got != 404 {
				t.Fatalf("got %d, %v", got, err)
			}
			outdate(t, c)
			if got, err := send("GET", "/v1/leases/l", "", "Authorization", asAll); err == nil {
				t.Errorf("%s: got %d on the trunk", name, got)
			}
		})
	}
}

func TestARotationLeadsToNewTrunksAndFailsNoRequest(t *testing.T) {
	withTrunks(t, func(t *testing.T, c *trunked) {
		token := c.ask("POST", "/v1/leases/l/acquire", `{"holder":"h","ttl_ms":600000}`).number("token")
		secret := access.NewSecret()
		for _, a := range []*api{c.leader, c.follower} {
			a.editPermissions(func(p *access.Policy) { p.NodeSecret, p.OldNodeSecret = secret, p.NodeSecret })
		}
		waits := make(chan *httptest.ResponseRecorder, 1)
		go func() {
			waits <- serveOn(t.Context(), c.follower.handler, "POST", "/v1/leases/l/acquire", `{"holder":"w","wait_ms":300000}`, "Authorization", asAll)
		}()
		synctest.Wait()
		for _, a := range []*api{c.leader, c.follower} {
			a.editPermissions(func(p *access.Policy) { p.OldNodeSecret = "" })
		}
		c.warmUp()

		before := c.openings()
		c.ca.Issue(c.followerDir, "n2", time.Now(), time.Now().Add(time.Hour), "n2")
		if err := c.follower.handler.auth.tls.Reload(); err != nil {
			t.Fatal(err)
		}
		c.warmUp()
		if got := c.openings() - before; got != 3 {
			t.Errorf("%d trunks were opened after a new certificate, want 3", got)
		}

		time.Sleep(time.Minute)
		c.ask("POST", "/v1/leases/l/release", fmt.Sprintf(`{"token":%d}`, token), "X-Request-Id", "release").is(200, "")
		if got := <-waits; got.Code != http.StatusOK || c.ways("release")[0] != "urgent" {
			t.Errorf("the waiter got %d %s, and the release went as %v", got.Code, got.Body, c.ways("release"))
		}
	})
}

// placedAfter serves a wait as a trunk does, and returns when it has let the next one begin, and when it has ended.
func placedAfter(t *testing.T, h *Handler, headers ...string) (placed, ended time.Duration) {
	began := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	placed = time.Hour
	ctx = connection.WithShared(ctx, connection.Shared{Placed: func() { placed = min(placed, time.Since(began)) }})
	serveOn(ctx, h, "POST", "/v1/leases/l/acquire", `{"holder":"w","wait_ms":60000}`, append(headers, wire.HeaderForwarded, "n2")...)
	return placed, time.Since(began)
}

func TestP12_AWaitHoldsUpTheNextOnlyBriefly(t *testing.T) {
	takeSlots := func(t *testing.T, h *Handler, queued int) {
		for range admission.CommonSlots/4 + queued { // a bubble has one processor, and so fewer slots
			ticket := admission.Ticket{Control: h.admission, Client: "flood"}
			go ticket.AwaitSlot(t.Context(), admission.Common, 0, nil, func() {})
		}
		synctest.Wait()
	}
	for name, tt := range map[string]struct {
		prepare func(t *testing.T, a *api)
		token   string
		holdsUp bool
	}{
		"it waits for the lease":   {prepare: func(*testing.T, *api) {}, token: asAll},
		"it queues behind a flood": {prepare: func(t *testing.T, a *api) { takeSlots(t, a.handler, 100) }, token: asAll},
		"it is next to get a slot": {prepare: func(t *testing.T, a *api) { takeSlots(t, a.handler, 0) }, token: asAll, holdsUp: true},
		"its refusal is being paced": {prepare: func(t *testing.T, a *api) {
			for range 3 * admission.RefusalsPerSecond {
				go serveOn(t.Context(), a.handler, "GET", "/v1/leases", "")
			}
			synctest.Wait()
		}, token: "Bearer wrong"},
	} {
		bubble.Test(t, func(t *testing.T) {
			a := newGuardedAPI(t, nil)
			a.do("POST", "/v1/leases/l/acquire", `{"holder":"h","ttl_ms":600000}`, "Authorization", asAll).is(200, "")
			tt.prepare(t, a)
			if placed, ended := placedAfter(t, a.handler, "Authorization", tt.token); (placed > 0) != tt.holdsUp || ended == 0 {
				t.Errorf("%s: the next could begin after %s, and it ended after %s", name, placed, ended)
			}
			time.Sleep(time.Minute)
		})
	}
}
