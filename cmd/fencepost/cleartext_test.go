//go:build unix

package main

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testca"
	"fencepost/scripts/testkit/testtools"
)

// It runs the program, because a client without a logger would write to the standard error of the process.
func TestACommandWarnsOfClearTextOnce(t *testing.T) {
	t.Parallel()
	node := workingNode(t).URL
	dir := t.TempDir()
	ca := testca.New(t)
	cert, key := ca.Issue(dir, "me", time.Now().Add(-time.Hour), time.Now().AddDate(1, 0, 0))
	files := []string{"--tls-ca", ca.Write(dir), "--tls-cert", cert, "--tls-key", key}
	mixed := []string{"--endpoints", node + "," + strings.Replace(node, "http:", "https:", 1)}
	for _, settings := range [][]string{mixed, append(files, mixed...), append(files, "--endpoints", node)} {
		for _, args := range [][]string{{"leases"}, {"cluster", "status"}, {"lock", "jobs/a", "--", "true"}} {
			_, _, errs := cli.Run(t, "", slices.Concat(settings, args)...)
			if got := strings.Count(errs, "clear text") + strings.Count(errs, "not encrypted"); got != 1 {
				t.Errorf("%q with %q: got %d warnings, want 1: %s", args, settings, got, errs)
			}
		}
	}
}

func TestCommandsWithTLSSettingsUseTLSForHostAndPort(t *testing.T) {
	t.Parallel()
	c := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, TLS: true, Flags: nodes.StableFlags()})
	c.StartAll()
	address := c.Nodes[0].HTTP
	config := "{endpoints: ['" + address + "'], tls-ca: '" + c.CAFile + "', timeout: 1m}"
	for line, want := range map[string]string{
		"cluster status": "n1",
		"lock job -- printenv FENCEPOST_ENDPOINTS":        "https://" + address + "\n",
		"bench --works read --clients 1 --duration 100ms": "the leader, https://" + address,
	} {
		code, out, errs := cli.Run(t, config, append([]string{"--config", "-"}, strings.Fields(line)...)...)
		if code != 0 || !strings.Contains(out+errs, want) || strings.Contains(errs, "not encrypted") {
			t.Errorf("%s: got exit code %d, want 0 and %q without a warning: %s%s", line, code, want, out, errs)
		}
	}
}

func TestCommandsSendNothingInClearTextBesideAnHTTPSEndpoint(t *testing.T) {
	t.Parallel()
	plain := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("got %s in clear text", r.URL)
	}))
	defer plain.Close()
	address := plain.Listener.Addr().String()
	for _, line := range []string{"leases", "cluster status"} {
		args := append(strings.Fields(line), "--endpoints", address+",HTTPS://"+address, "--auth-token", "s3cret")
		code, _, errs := cli.Run(t, "", args...)
		if code != exitUnavailable || !strings.Contains(errs, "with http://") {
			t.Errorf("%s: got exit code %d, want %d and the cure: %s", line, code, exitUnavailable, errs)
		}
	}
}

func TestARedirectDoesNotGetTheAuthToken(t *testing.T) {
	t.Parallel()
	target := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("the redirect was followed, with the authorization %q", r.Header.Get("Authorization"))
	}))
	defer target.Close()
	proxy := httptest.NewServer(http.RedirectHandler(target.URL, http.StatusFound))
	defer proxy.Close()

	_, _, errs := command(t, "", "cluster", "join", proxy.URL, "--endpoints", proxy.URL, "--auth-token", "s3cret")

	if !strings.Contains(errs, "302 Found") {
		t.Errorf("got %q, want the redirect's status", errs)
	}
}
