package endtoend

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testca"
	"fencepost/scripts/testkit/testtools"
)

// documentedCertificates runs the lines of docs/operations/tls.md that make certificates,
// for nodes on loopback.
func documentedCertificates(t *testing.T, dir string) {
	t.Helper()
	testtools.Need(t, "openssl")
	var script []string
	for _, line := range consoleLines(t, "docs/operations/tls.md", "Your own CA") {
		script = append(script, strings.TrimPrefix(line, "ca$ "))
	}
	text := regexp.MustCompile(`10\.0\.0\.\d`).ReplaceAllString(strings.Join(script, "\n"), "127.0.0.1")
	sh := exec.Command("sh", "-e", "-c", text)
	sh.Dir = dir
	if out, err := sh.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// replaceCertificates issues all certificates anew under the same authorities, by the
// same lines, and puts each in its place.
func replaceCertificates(t *testing.T, dir string) {
	t.Helper()
	lines := consoleLines(t, "docs/operations/tls.md", "Your own CA")
	next := t.TempDir()
	script := []string{"cp '" + dir + "'/*-ca.* ."}
	for _, line := range lines {
		if !strings.Contains(line, "-ca.key -out") {
			script = append(script, strings.TrimPrefix(line, "ca$ "))
		}
	}
	text := regexp.MustCompile(`10\.0\.0\.\d`).ReplaceAllString(strings.Join(script, "\n"), "127.0.0.1")
	sh := exec.Command("sh", "-e", "-c", text+"\nmv *-n*.key '"+dir+"'; mv *-n*.crt *-ops.* '"+dir+"'")
	sh.Dir = next
	if out, err := sh.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

func pool(t *testing.T, file string) *x509.CertPool {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	p := x509.NewCertPool()
	if !p.AppendCertsFromPEM(text) {
		t.Fatalf("%s has no certificate", file)
	}
	return p
}

// A cluster with TLS everywhere, as the documentation makes it: the commands work at any
// node, who has no certificate gets a reason, and certificates are replaced under a
// holder that renews.
func TestP7_TLSOnRealProcesses(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	documentedCertificates(t, dir)
	file := func(name string) string { return filepath.Join(dir, name) }
	conf := &tls.Config{RootCAs: pool(t, file("api-ca.crt"))}
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		c, err := tls.LoadX509KeyPair(file("api-ops.crt"), file("api-ops.key"))
		return &c, err
	}
	c := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), ClientTLS: conf})
	for _, n := range c.Nodes {
		n.Flags = append(n.Flags,
			"--tls-cert", file("api-"+n.Name+".crt"), "--tls-key", file("api-"+n.Name+".key"),
			"--tls-ca", file("api-ca.crt"), "--tls-client-ca", file("api-ca.crt"),
			"--raft-tls-cert", file("raft-"+n.Name+".crt"), "--raft-tls-key", file("raft-"+n.Name+".key"), "--raft-tls-ca", file("raft-ca.crt"),
		)
	}
	c.Launch(c.Nodes...)
	c.AwaitReady(c.Nodes...)
	follower := c.Follower()
	as := []string{"--endpoints", follower.URL(), "--tls-ca", file("api-ca.crt"), "--tls-cert", file("api-ops.crt"), "--tls-key", file("api-ops.key")}
	run := func(args ...string) string {
		t.Helper()
		code, out, errs := cli.Run(t, "", append(args, as...)...)
		if code != 0 {
			t.Fatalf("%v: exit %d: %s", args, code, errs)
		}
		return strings.TrimSpace(out)
	}
	token := run("acquire", "jobs/a", "--ttl", "10m", "-o", "token")
	run("kv", "put", "k", "guarded", "--token", token)
	if got := run("kv", "get", "k"); got != "guarded" {
		t.Errorf("read back %q", got)
	}
	poll.Eventually(t, "all have registered", func() bool { return strings.Contains(run("cluster", "status"), "OK: 3 of 3") })
	run("bench", "--works", "read", "--clients", "1", "--duration", "100ms")

	t.Run("refused", func(t *testing.T) { refusedByTLS(t, c, follower, file) })

	env := append(os.Environ(), "FENCEPOST_ENDPOINTS="+c.Endpoints(), "FENCEPOST_TLS_CA="+file("api-ca.crt"),
		"FENCEPOST_TLS_CERT="+file("api-ops.crt"), "FENCEPOST_TLS_KEY="+file("api-ops.key"))
	rotatedUnderAHolder(t, c, dir, conf, env)
	if got := run("kv", "get", "held"); got != "done" {
		t.Errorf("the command under the lock wrote %q", got)
	}
	metrics := string(follower.Do("GET", "/metrics", "").Raw)
	if c.API.Metric(follower, "fencepost_tls_handshake_wait_seconds_count") < 1 {
		t.Error("the metrics count no handshake")
	}
	for _, use := range []string{"raft", "http"} {
		if !strings.Contains(metrics, fmt.Sprintf(`fencepost_certificate_expires_seconds{use=%q} 7.7`, use)) { // 90 days
			t.Errorf("no certificate of %s in the metrics", use)
		}
	}
}

// rotatedUnderAHolder replaces all certificates, and then one by a broken file, while a
// command runs under a lease.
func rotatedUnderAHolder(t *testing.T, c *nodes.TestCluster, dir string, conf *tls.Config, env []string) {
	t.Helper()
	file := func(name string) string { return filepath.Join(dir, name) }
	follower := c.Follower()
	goOn := file("go")
	l := cli.StartLock(t, c.Program, env, "jobs/held", "--ttl", "6s", "--", "sh", "-c",
		`while [ ! -e "$1" ]; do sleep 0.1; done; exec "$2" kv put held done --guard held`, "sh", goOn, c.Program)
	held := func() nodes.Reply { return c.API.Do("GET", "/v1/leases/jobs/held", "") }
	poll.Eventually(t, "the lease is held", func() bool { return held().Body["held"] == true })
	first := held()
	shown := func(n *nodes.Node) string {
		t.Helper()
		conn, err := tls.Dial("tcp", n.HTTP, conf)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		return conn.ConnectionState().PeerCertificates[0].SerialNumber.String()
	}
	before := map[*nodes.Node]string{}
	for _, n := range c.Nodes {
		before[n] = shown(n)
	}
	replaceCertificates(t, dir)
	for _, n := range c.Nodes {
		poll.Eventually(t, n.Name+" shows its new certificate", func() bool { return shown(n) != before[n] })
		before[n] = shown(n)
	}
	if err := os.WriteFile(file("api-"+follower.Name+".crt"), []byte("-----BEGIN CERTIFICATE-----\nbroken"), 0o600); err != nil {
		t.Fatal(err)
	}
	poll.Eventually(t, "the log says what is wrong with the new file", func() bool {
		follower.Do("GET", "/livez", "")
		log, err := os.ReadFile(follower.Log)
		return err == nil && strings.Contains(string(log), "cannot be used") && strings.Contains(string(log), "api-"+follower.Name+".crt")
	})
	if got := shown(follower); got != before[follower] {
		t.Errorf("with a broken file it shows %s, had %s", got, before[follower])
	}
	renewals := held().Number("renewals")
	poll.Eventually(t, "the holder renews on", func() bool { return held().Number("renewals") > renewals+2 })
	if now := held(); now.Number("token") != first.Number("token") {
		t.Errorf("the lease went from token %d to %d", first.Number("token"), now.Number("token"))
	}
	if err := os.WriteFile(goOn, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	select {
	case <-l.Done:
	case <-time.After(30 * time.Second):
		t.Fatal("lock does not end")
	}
	if code := l.Cmd.ProcessState.ExitCode(); code != 0 {
		t.Errorf("lock ended with %d: %s", code, l.Stderr)
	}
}

// refusedByTLS is what those see who do not come with what it takes: the reason, and
// that nothing was changed.
func refusedByTLS(t *testing.T, c *nodes.TestCluster, n *nodes.Node, file func(string) string) {
	other := t.TempDir()
	ca := testca.New(t)
	authority := ca.Write(other)
	cert, key := ca.Issue(other, "stranger", time.Now().Add(-time.Hour), time.Now().Add(time.Hour))
	for _, tt := range []struct {
		what, want, hint string
		args             []string
	}{
		{"no certificate", "certificate required", "--tls-cert", []string{"--tls-ca", file("api-ca.crt")}},
		{"a certificate of another authority", "unknown certificate authority", "--tls-cert", []string{"--tls-ca", file("api-ca.crt"), "--tls-cert", cert, "--tls-key", key}},
		{"another authority", "certificate signed by unknown authority", "--tls-ca", []string{"--tls-ca", authority}},
		{"the system's authorities", "certificate signed by unknown authority", "--tls-ca", nil},
	} {
		args := append([]string{"acquire", "jobs/never", "--endpoints", n.URL()}, tt.args...)
		timeout := time.Second
		// What ends the call may be its time, on a machine that is slow.
		poll.Eventually(t, tt.what+": the reason is told", func() bool {
			code, _, errs := cli.Run(t, "", append(args, "--timeout", timeout.String())...)
			timeout = min(2*timeout, 16*time.Second)
			t.Logf("%s: exit %d: %s", tt.what, code, errs)
			if code != cli.ExitUnavailable && code != cli.ExitUnknown {
				t.Fatalf("%s: exit %d: %s", tt.what, code, errs)
			}
			return code == cli.ExitUnavailable && strings.Contains(errs, tt.want) && strings.Contains(errs, "check that "+tt.hint)
		})
	}
	if code, _, errs := cli.Run(t, "", "leases", "--endpoints", "http://"+n.HTTP); code != cli.ExitRefused || !strings.Contains(errs, "https://") {
		t.Errorf("http where https is served: exit %d: %s", code, errs)
	}
	if a := c.API.Do("GET", "/v1/leases/jobs/never", ""); a.Status != 404 {
		t.Errorf("a stranger's acquire: %s", a)
	}
	resp, err := http.Get("http://" + n.HTTP + "/readyz")
	if err != nil {
		t.Fatal(err)
	}
	a := nodes.ReadReply(resp)
	if a.Status != 400 || !strings.Contains(string(a.Raw), "HTTPS") {
		t.Errorf("plain HTTP: %s", a)
	}
}
