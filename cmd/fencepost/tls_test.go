package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/cluster/certs"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testca"
)

func TestServerRefusesHalfATLSConfiguration(t *testing.T) {
	dir := t.TempDir()
	ca := testca.New(t)
	authority := ca.Write(dir)
	cert, key := ca.Issue(dir, "n1", time.Now().Add(-time.Hour), time.Now().Add(time.Hour), "127.0.0.1")
	bad := filepath.Join(dir, "bad.pem")
	if err := os.WriteFile(bad, []byte("nothing"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		want string
		args []string
	}{
		{"--raft-tls-ca go together", []string{"--raft-tls-cert", cert, "--raft-tls-key", key}},
		{"--tls-key go together", []string{"--tls-cert", cert}},
		{"--tls-cert and --tls-key are missing", []string{"--tls-client-ca", authority}},
		{bad, []string{"--raft-tls-cert", bad, "--raft-tls-key", key, "--raft-tls-ca", authority}},
		{bad, []string{"--raft-tls-cert", cert, "--raft-tls-key", key, "--raft-tls-ca", bad}},
		{"none.pem", []string{"--tls-cert", cert, "--tls-key", filepath.Join(dir, "none.pem"), "--tls-ca", authority}},
		{"by the system's authorities", []string{"--tls-cert", cert, "--tls-key", key}},
		{"127.0.0.2", []string{"--tls-cert", cert, "--tls-key", key, "--tls-ca", authority, "--advertise-http", "127.0.0.2:7001"}},
		{"is not https", []string{"--tls-cert", cert, "--tls-key", key, "--tls-ca", authority}},
		{"is https", []string{"--peers", "https://127.0.0.1:1"}},
		{"FENCEPOST_TLS_CA", []string{"--tls-ca", authority}},
	} {
		data := filepath.Join(t.TempDir(), "data")
		args := append([]string{"server", "--name", "n1", "--data-dir", data, "--expect", "1", "--peers", "http://127.0.0.1:1", "--http-addr", "127.0.0.1:0", "--advertise-http", "127.0.0.1:1"}, tt.args...)
		code, _, errs := command(t, "", args...)
		if code != exitUsage || !strings.Contains(errs, tt.want) {
			t.Errorf("%v: exit %d, want %d with %q: %s", tt.args, code, exitUsage, tt.want, errs)
		}
		if _, err := os.Stat(data); err == nil {
			t.Errorf("%v: the data directory was made", tt.args)
		}
	}
	if code, _, errs := command(t, "", "leases", "--tls-cert", cert); code != exitUsage || !strings.Contains(errs, "go together") {
		t.Errorf("a client with half a pair: exit %d: %s", code, errs)
	}
	if code, _, errs := command(t, "", "leases", "--tls-ca", bad); code != exitUsage || !strings.Contains(errs, bad) {
		t.Errorf("a client with an authority that is none: exit %d: %s", code, errs)
	}
}

// What is run under a lease may work in another directory.
func TestLockHandsOnWholePathsOfCertificates(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	got := (&environment{endpoints: []string{"a", "b"}, tls: certs.Files{CA: "ca.crt", Key: "/etc/k.pem"}}).connectionVariables()
	want := []string{"FENCEPOST_TLS_CA=" + filepath.Join(dir, "ca.crt"), "FENCEPOST_TLS_KEY=/etc/k.pem", "FENCEPOST_ENDPOINTS=a,b"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestHTTPSToAServerWithoutTLSSaysSo(t *testing.T) {
	t.Parallel()
	plain := httptest.NewServer(http.NotFoundHandler())
	defer plain.Close()
	poll.Eventually(t, "the reason is told", func() bool { // what ends the call may be its time
		code, _, errs := command(t, "", "leases", "--endpoints", strings.Replace(plain.URL, "http:", "https:", 1), "--timeout", "3s")
		return code == exitUnavailable && strings.Contains(errs, "should begin with http://")
	})
}
