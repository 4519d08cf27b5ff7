//go:build edges

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"fencepost/client"
)

// edgegoRun runs the program, and returns what it printed and its exit code.
func edgegoRun(t *testing.T, env []string, args ...string) (string, int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, build(t), args...)
	cmd.Env = append(os.Environ(), env...)
	out, _ := cmd.CombinedOutput()
	return string(out), cmd.ProcessState.ExitCode()
}

func edgegoLock(t *testing.T, endpoints string) {
	t.Helper()
	out, code := edgegoRun(t, nil, "lock", "job", "--endpoints", endpoints, "--timeout", "1m", "--wait", "1m", "--ttl", "1m", "--", "echo", "it ran")
	if code != 0 || !strings.Contains(out, "it ran") {
		t.Fatalf("lock at %s: exit %d: %s", endpoints, code, out)
	}
}

func edgegoClient(t *testing.T, endpoints string, opts ...client.Option) *client.Client {
	t.Helper()
	c, err := client.New([]string{endpoints}, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// edgegoHold acquires a lease. The returned function waits for a renewal that was sent after its call.
func edgegoHold(t *testing.T, endpoints string, opts ...client.Option) (renewed func()) {
	t.Helper()
	const ttl, margin = 20 * time.Second, time.Second
	c := edgegoClient(t, endpoints, append(opts, client.WithMargin(margin))...)
	l, err := c.Acquire(t.Context(), "held", client.TTL(ttl))
	if err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		later := time.Now().Add(ttl - margin)
		eventually(t, "the lease is renewed", func() bool {
			if err := l.Err(); err != nil {
				t.Fatal(err)
			}
			return l.Deadline().After(later)
		})
	}
}

func edgegoServer(t *testing.T, address string, h http.Handler) *httptest.Server {
	t.Helper()
	listener, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	s := &httptest.Server{Listener: listener, Config: &http.Server{Handler: h}}
	t.Cleanup(s.Close)
	return s
}

// edgegoLeaderless starts a node whose peers never come.
func edgegoLeaderless(c *processes, host string) *process {
	address := host + ":" + edgenetPort
	n := &process{name: host, dir: c.t.TempDir() + "/data", url: "http://" + address}
	n.args = []string{
		"server", "--name", "alone", "--data-dir", n.dir, "--http-addr", address, "--raft-addr", host + ":7101",
		"--peers", n.url + ",http://127.0.9.1:1,http://127.0.9.2:1", "--expect", "3",
	}
	c.start(n)
	c.t.Cleanup(func() { c.kill(n) })
	eventually(c.t, "it has no leader", func() bool { return c.get(n, "/v1/leases").text("code") == "no_leader" })
	return n
}

func TestEdgeGoFailsOverPerAddress(t *testing.T) {
	t.Parallel()
	network := edgenetEnter(t)
	if network == nil {
		return
	}
	c := network.cluster(1, nil)
	c.signal(edgegoLeaderless(c, "127.0.2.3"), syscall.SIGSTOP) // its kernel still accepts
	edgegoLeaderless(c, "127.0.2.4")
	for i, verdict := range []string{"drop", "reject with tcp reset", "accept", "accept"} {
		bad, name := fmt.Sprint("127.0.2.", i+1), fmt.Sprint("locks", i)
		network.name(name, bad, edgenetHost(0))
		rule := network.rule("ip daddr "+bad+" tcp dport "+edgenetPort, verdict)
		edgegoLock(t, name+":"+edgenetPort)
		rule.remove()
	}
	// A single attempt still finds the address that listens, as for localhost with IPv6 first.
	once := edgegoClient(t, "locks1:"+edgenetPort, client.WithoutRetry(), client.WithAttemptTimeout(time.Minute))
	if _, err := once.ListLeases(t.Context(), client.Page{}); err != nil {
		t.Error(err)
	}
}

// The certificate is for example.com and 127.0.0.1.
func TestEdgeGoVerifiesTheNameNotTheAddress(t *testing.T) {
	t.Parallel()
	network := edgenetEnter(t)
	if network == nil {
		return
	}
	node := &url.URL{Scheme: "http", Host: network.cluster(1, nil).nodes[0].http}
	proxy := http.StripPrefix("/fencepost", &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(node) }})
	front := edgegoServer(t, ":443", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host != "example.com" || r.TLS.ServerName != "example.com" {
			t.Errorf("Host %q, server name %q", r.Host, r.TLS.ServerName)
		}
		proxy.ServeHTTP(w, r)
	}))
	front.StartTLS()
	conf := &tls.Config{RootCAs: x509.NewCertPool()}
	conf.RootCAs.AddCert(front.Certificate())

	network.name("example.com", "127.0.2.1", "127.0.2.2")
	rule := network.drop("ip daddr 127.0.2.1")
	patient := client.WithConnectTimeout(time.Minute)
	if _, err := edgegoClient(t, "https://example.com/fencepost/", client.WithTLS(conf), patient).Grant(t.Context(), "a"); err != nil {
		t.Error(err)
	}
	rule.remove()

	network.name("other.test", "127.0.0.1")
	other := edgegoClient(t, "https://other.test/fencepost/", client.WithTLS(conf), client.WithoutRetry())
	eventually(t, "the certificate is refused", func() bool {
		_, err := other.Grant(t.Context(), "b")
		if err == nil {
			t.Fatal("a certificate for the address was accepted for the name")
		}
		return strings.Contains(err.Error(), "not other.test")
	})
}

func TestEdgeGoOutlivesItsNameServers(t *testing.T) {
	t.Parallel()
	network := edgenetEnter(t)
	if network == nil {
		return
	}
	// One node behind three addresses, and not reachable at its own: so only DNS can tell of the others.
	c := network.cluster(1, nil)
	node := &url.URL{Scheme: "http", Host: c.nodes[0].http}
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(node) }}
	edgegoServer(t, ":80", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/cluster" {
			http.NotFound(w, r)
			return
		}
		proxy.ServeHTTP(w, r)
	})).Start()
	for _, name := range []string{"a", "b", "c"} {
		network.name(name, edgenetHost(0))
	}
	network.name("locks", "127.0.2.1", "127.0.2.2")

	network.dns[0].silence(true)
	edgegoLock(t, "a:7001, b:7001, c:7001")
	if network.dns[0].unanswered() == 0 {
		t.Fatal("the silent name server was not asked")
	}

	renewed := edgegoHold(t, "locks", client.WithConnectTimeout(time.Minute))
	network.dns[1].silence(true)
	first := network.drop("ip daddr 127.0.2.1")
	renewed()
	eventually(t, "the second name server ignores a query", func() bool { return network.dns[1].unanswered() > 0 })
	first.remove()

	network.dns[0].silence(false)
	moving := edgegoClient(t, "locks")
	list := func() bool { _, err := moving.ListLeases(t.Context(), client.Page{}); return err == nil }
	eventually(t, "a call is answered", list)
	network.name("locks", "127.0.2.3")
	old := network.drop("ip daddr { 127.0.2.1, 127.0.2.2 }")
	eventually(t, "a call is answered at the new address", list)
	old.remove()
}

// edgegoHosts is a transport that notes who has answered.
type edgegoHosts struct {
	http.Transport
	answered sync.Map
}

func (h *edgegoHosts) RoundTrip(r *http.Request) (*http.Response, error) {
	resp, err := h.Transport.RoundTrip(r)
	if err == nil {
		h.answered.Store(r.URL.Host, true)
	}
	return resp, err
}

func TestEdgeGoHolderFollowsReplacedNodes(t *testing.T) {
	t.Parallel()
	network := edgenetEnter(t)
	if network == nil {
		return
	}
	c := startStable(t)
	hosts := new(edgegoHosts)
	renewed := edgegoHold(t, c.urls(), client.WithTransport(hosts))
	for i, old := range slices.Clone(c.nodes) {
		added := c.addNode(fmt.Sprint("new", i))
		if i == 2 {
			eventually(t, "the holder has found the last new node", func() bool { _, ok := hosts.answered.Load(added.http); return ok })
		}
		c.remove(old.name)
		c.kill(old)
		c.forget(old)
	}
	renewed()
}

func TestEdgeGoNamesTheProxy(t *testing.T) {
	t.Parallel()
	if edgenetEnter(t) == nil {
		return
	}
	var asked atomic.Int32
	edgegoServer(t, "127.0.3.1:3128", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		asked.Add(1)
		http.Error(w, "no route", http.StatusServiceUnavailable)
	})).Start()
	for _, tt := range []struct{ scheme, proxy, command string }{
		{"http", "127.0.3.1:3128", "leases"},
		{"http", "127.0.3.1:3128", "lock a --wait 0s -- true"},
		{"https", "127.0.3.1:3128", "leases"}, // CONNECT is refused
		{"http", "127.0.3.1:1", "leases"},     // nothing listens
	} {
		env := []string{tt.scheme + "_proxy=http://user:secret@" + tt.proxy, "FENCEPOST_ENDPOINTS=" + tt.scheme + "://locks:7001", "FENCEPOST_TIMEOUT=2s"}
		out, code := edgegoRun(t, env, strings.Fields(tt.command)...)
		if code == 0 || !strings.Contains(out, "proxy "+tt.proxy+" (from "+tt.scheme+"_proxy)") || strings.Contains(out, "secret") {
			t.Errorf("%v: exit %d: %s", tt, code, out)
		}
	}
	if asked.Load() == 0 {
		t.Error("the proxy was not asked")
	}
}

func TestEdgeGoCampaignOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	network := edgenetEnter(t)
	if network == nil {
		return
	}
	c := network.cluster(1, nil)
	outage := network.rule("tcp dport "+edgenetPort, "reject with tcp reset")
	cl := edgegoClient(t, c.urls())
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	led := make(chan error, 1)
	go func() { _, err := client.NewElection(cl, "e").Campaign(ctx, "me"); led <- err }()
	impatient := edgegoClient(t, c.urls(), client.WithConnectTimeout(client.DefaultConnectTimeout+2*time.Second))
	if _, err := impatient.GetLease(ctx, "e"); !errors.Is(err, client.ErrUnavailable) {
		t.Fatalf("during the outage: %v", err)
	}
	outage.remove()
	if err := <-led; err != nil {
		t.Fatal(err)
	}
}

// With no grace at all, a moment without an open request would cost the place.
func TestEdgeGoWaiterKeepsItsPlaceWithoutGrace(t *testing.T) {
	t.Parallel()
	c := startProcesses(t, 3, append(stableFlags(), "--waiter-grace", "0s")...)
	token := c.mustAcquire("a", time.Hour)
	node := &url.URL{Scheme: "http", Host: c.follower().http}
	proxy := &httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(node) }}
	var ended atomic.Int32
	front := edgegoServer(t, "127.0.0.1:0", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		proxy.ServeHTTP(w, r)
		if strings.HasSuffix(r.URL.Path, "/acquire") {
			ended.Add(1)
		}
	}))
	front.Start()
	cl, got := edgegoClient(t, front.URL), make(chan error, 1)
	go func() {
		_, err := cl.Grant(t.Context(), "a", client.Wait(client.Forever), client.TTL(time.Hour))
		got <- err
	}()
	var ticket any
	queued := func() bool {
		waiters := c.mustDo("GET", "/v1/leases/a", "").list("waiters")
		if len(waiters) == 1 && ticket == nil {
			ticket = waiters[0]["ticket"]
		}
		if ticket != nil && (len(waiters) != 1 || waiters[0]["ticket"] != ticket) {
			t.Fatalf("ticket %v has become %v", ticket, waiters)
		}
		return ticket != nil
	}
	eventually(t, "it waits", queued)
	eventually(t, "its first request has ended", func() bool { return ended.Load() > 0 })
	for range 10 { // quorum reads, between which a cancel would be committed
		queued()
	}
	c.release("a", token)
	if err := <-got; err != nil {
		t.Fatal(err)
	}
}
