//go:build suite

// What only the Go client and the program have. scripts/tests/conformance tests what all clients share.

package edges

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/testtools"
)

// runProgram runs the program, and returns what it printed and its exit code.
func runProgram(t *testing.T, env []string, args ...string) (string, int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, testtools.Program(t), args...)
	cmd.Env = append(os.Environ(), env...)
	out, _ := cmd.CombinedOutput()
	return string(out), cmd.ProcessState.ExitCode()
}

func newClient(t *testing.T, endpoints string, opts ...client.Option) *client.Client {
	t.Helper()
	c, err := client.New([]string{endpoints}, opts...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func newServer(t *testing.T, address string, h http.Handler) *httptest.Server {
	t.Helper()
	listener, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	s := &httptest.Server{Listener: listener, Config: &http.Server{Handler: h}}
	t.Cleanup(s.Close)
	return s
}

// A single attempt still finds the address that listens, as for localhost with IPv6 first.
func TestEdgeGoOneAttemptTriesEachAddress(t *testing.T) {
	t.Parallel()
	network := enterNetwork(t)
	if network == nil {
		return
	}
	network.cluster(1)
	network.Name("locks", "127.0.0.2", apiHost(0))
	refused := network.Filter("ip daddr 127.0.0.2", "accept")
	once := newClient(t, "locks:"+apiPort, client.WithoutRetry(), client.WithAttemptTimeout(time.Minute))
	if _, err := once.ListLeases(t.Context(), client.Page{}); err != nil {
		t.Error(err)
	}
	refused.Remove()
}

func TestEdgeGoNamesTheProxy(t *testing.T) {
	t.Parallel()
	if enterNetwork(t) == nil {
		return
	}
	var asked atomic.Int32
	newServer(t, "127.0.3.1:3128", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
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
		out, code := runProgram(t, env, strings.Fields(tt.command)...)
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
	network := enterNetwork(t)
	if network == nil {
		return
	}
	c := network.cluster(1)
	outage := network.Filter("tcp dport "+apiPort, "reject with tcp reset")
	cl := newClient(t, c.Endpoints())
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	led := make(chan error, 1)
	go func() { _, err := client.NewElection(cl, "e").Campaign(ctx, "me"); led <- err }()
	impatient := newClient(t, c.Endpoints(), client.WithConnectTimeout(client.DefaultConnectTimeout+2*time.Second))
	if _, err := impatient.GetLease(ctx, "e"); !errors.Is(err, client.ErrUnavailable) {
		t.Fatalf("during the outage: %v", err)
	}
	outage.Remove()
	if err := <-led; err != nil {
		t.Fatal(err)
	}
}
