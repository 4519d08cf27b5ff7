//go:build unix

package main

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"fencepost/httpapi/wire"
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

// configured returns the environment that these flags give to a command, and its standard error. It sends no request.
func configured(t *testing.T, flags string) (*environment, *bytes.Buffer) {
	t.Helper()
	var stderr bytes.Buffer
	env := &environment{stdin: strings.NewReader(""), stdout: &stderr, stderr: &stderr, timeout: defaultTimeout}
	root := newRootCommand(env)
	leases, _, err := root.Find([]string{"leases"})
	if err != nil {
		t.Fatal(err)
	}
	leases.RunE = func(*cobra.Command, []string) error { return nil }
	root.SetArgs(strings.Fields("leases " + flags))
	if err := root.Execute(); err != nil {
		t.Fatal(err)
	}
	return env, &stderr
}

func TestCommandsUseTLSToSendAnAuthTokenToAnotherMachine(t *testing.T) {
	t.Parallel()
	for flags, want := range map[string]string{
		"--endpoints a:1":                                "http://a:1",
		"--endpoints a:1 --auth-token s3cret":            "https://a:1",
		"--endpoints a:1 --auth-token-file /missing":     "https://a:1",
		"--endpoints localhost:1 --auth-token s3cret":    "http://localhost:1",
		"--endpoints http://a:1,b:1 --auth-token s3cret": "http://a:1,https://b:1",
	} {
		env, stderr := configured(t, flags)
		if got := strings.Join(env.endpoints, ","); got != want || stderr.Len() > 0 {
			t.Errorf("%s: got %s, want %s without a warning: %s", flags, got, want, stderr)
		}
	}
}

func TestJoinTreatsItsArgumentAsOneMoreEndpoint(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		flags, argument, want string
		warnings              int
	}{
		{"", "b:1", "http://b:1", 0},
		{"--auth-token s3cret", "b:1", "https://b:1", 0},
		{"--auth-token s3cret", "localhost:1", "http://localhost:1", 0},
		{"--auth-token s3cret --endpoints a:1", "localhost:1", "https://localhost:1", 0},
		{"--auth-token s3cret --endpoints a:1", "http://b:1", "http://b:1", 0},
		{"--endpoints https://a:1", "b:1", "https://b:1", 0},
		{"--endpoints https://a:1", "HTTP://b:1", "http://b:1", 1},
		{"--endpoints https://a:1,http://b:1", "http://b:1", "http://b:1", 1},
		{"--endpoints a:1 --tls-ca /missing", "http://b:1", "http://b:1", 1},
	} {
		env, stderr := configured(t, tt.flags)
		got, err := joinURL(env, tt.argument)
		if err != nil || got != tt.want || strings.Count(stderr.String(), "http://b:1 does not use TLS") != tt.warnings {
			t.Errorf("%s with %q: got %q and %v, want %s and %d warnings: %s", tt.argument, tt.flags, got, err, tt.want, tt.warnings, stderr)
		}
	}
}

func TestJoinRefusesAnArgumentThatIsNotOneEndpoint(t *testing.T) {
	t.Parallel()
	env, stderr := configured(t, "--endpoints https://a:1")
	for _, argument := range []string{" ", "b:1,c:1", "ftp://b:1", "http://me:s3cret@b:1", "http://b:1?token=s3cret"} {
		got, err := joinURL(env, argument)
		if err == nil || strings.Contains(err.Error()+stderr.String(), "s3cret") {
			t.Errorf("%q: got %q and %v, want an error without the secret: %s", argument, got, err, stderr)
		}
	}
}

func TestJoinSaysWhichSchemeTheNodeNeeds(t *testing.T) {
	t.Parallel()
	c := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Count: 1, TLS: true, Flags: nodes.StableFlags()})
	c.StartAll()
	plain := workingNode(t).URL
	for argument, want := range map[string]string{
		c.Nodes[0].HTTP: "accepts only TLS: write its URL with https://",
		strings.Replace(plain, "http:", "https:", 1): "does not speak TLS: to use it unencrypted, write its URL with http://",
	} {
		code, _, errs := command(t, "", "cluster", "join", argument, "--endpoints", plain)
		if code != exitRefused || !strings.Contains(errs, want) {
			t.Errorf("%s: got exit code %d, want %d and %q: %s", argument, code, exitRefused, want, errs)
		}
	}
}

func TestBenchUsesTLSForTheLeaderIfAnyEndpointDoes(t *testing.T) {
	t.Parallel()
	status := wire.Cluster{Leader: "n1", Nodes: []wire.Node{{Name: "n1", Leader: true, HTTPAddr: "127.0.0.1:1"}}}
	node := httptest.NewServer(jsonAnswer(status))
	defer node.Close()
	env, _ := configured(t, "--endpoints "+node.URL+",https://"+node.Listener.Addr().String()+" --timeout 1m")

	got, err := leaderURL(t.Context(), env)

	if want := "https://127.0.0.1:1"; err != nil || got != want {
		t.Errorf("got %q and %v, want %s", got, err, want)
	}
}
