package main

import (
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/testtools"
)

// Each renewal reaches the node after 2.2 s, which is more than a sixth of the TTL. The job runs
// until enough of them have been answered to outlast the grant.
func TestLockOutlastsSlowRenewals(t *testing.T) {
	if testing.Short() {
		t.Skip("takes longer than a TTL of 10 s")
	}
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	target, err := url.Parse(c.Nodes[0].URL())
	if err != nil {
		t.Fatal(err)
	}
	node := httputil.NewSingleHostReverseProxy(target)
	node.ErrorHandler = func(http.ResponseWriter, *http.Request, error) {}
	var slowAnswers atomic.Int64
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/cluster" { // or lock would learn the way around the proxy
			w.WriteHeader(http.StatusForbidden)
			return
		}
		if strings.HasSuffix(r.URL.Path, "/renew") {
			time.Sleep(2200 * time.Millisecond)
			defer slowAnswers.Add(1)
		}
		node.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)

	stop := filepath.Join(t.TempDir(), "stop")
	env := append(os.Environ(), "FENCEPOST_ENDPOINTS="+proxy.URL)
	l := cli.StartLock(t, c.Program, env, "slow", "--ttl", "10s", "--", "sh", "-c", `echo started; until [ -e "$0" ]; do sleep 0.2; done`, stop)
	l.Lines(1)
	select {
	case <-l.Done:
		t.Fatalf("lock has stopped its job: %s", l.Stderr)
	case <-time.After(12 * time.Second):
	}
	if err := os.WriteFile(stop, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	l.WantExit(0)
	if got := slowAnswers.Load(); got < 2 {
		t.Errorf("%d renewals were delayed, want at least 2", got)
	}
	wantFree(t, c, "slow")
}
