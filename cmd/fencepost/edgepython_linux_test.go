//go:build edges

package main

import (
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testtools"
)

// edgepythonShell runs each line of its input, and prints one line for it: the value of _, or the error.
const edgepythonShell = `
import math, sys
import fencepost
from fencepost import Client, Lease
for line in sys.stdin:
    _ = None
    try:
        exec(line)
        print("ok", _, flush=True)
    except Exception as e:
        print(repr(e), flush=True)
`

// edgepython is a Python process that has imported a copy of the client's one file.
type edgepython struct {
	t        *testing.T
	dir      string
	in       io.Writer
	sent     int
	lastLine string
}

func edgepythonStart(t *testing.T, env ...string) *edgepython {
	t.Helper()
	p := &edgepython{t: t, dir: t.TempDir()}
	cmd := exec.Command("sh", "-c", `cp ../../client/python/fencepost.py "$0" && cd "$0" && exec python3 -B -c "$1" >out 2>log`, p.dir, edgepythonShell)
	cmd.Env = append(os.Environ(), env...)
	var err error
	if p.in, err = cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	edgepythonSpawn(t, cmd, filepath.Join(p.dir, "log"))
	return p
}

// edgepythonSpawn runs a program until the test ends, and shows its log if the test fails.
func edgepythonSpawn(t *testing.T, cmd *exec.Cmd, log string) {
	t.Helper()
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if t.Failed() {
			t.Logf("%s:\n%s", log, edgepythonRead(log))
		}
	})
}

// edgepythonRead is the text of a file; "" if it doesn't exist yet.
func edgepythonRead(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}

func (p *edgepython) send(format string, args ...any) {
	p.t.Helper()
	p.sent, p.lastLine = p.sent+1, fmt.Sprintf(format, args...)
	if _, err := fmt.Fprintln(p.in, p.lastLine); err != nil {
		p.t.Fatal(err)
	}
}

// expect waits for the result of the last line, which has to contain want.
func (p *edgepython) expect(want string) string {
	p.t.Helper()
	var lines []string
	eventually(p.t, "Python has run: "+p.lastLine, func() bool {
		lines = strings.Split(edgepythonRead(filepath.Join(p.dir, "out")), "\n")
		return len(lines) > p.sent
	})
	got := lines[p.sent-1]
	if !strings.Contains(got, want) {
		p.t.Fatalf("%s\ngot %s, want %q", p.lastLine, got, want)
	}
	return got
}

func (p *edgepython) run(format string, args ...any) string {
	p.t.Helper()
	p.send(format, args...)
	return strings.TrimPrefix(p.expect("ok "), "ok ")
}

func edgepythonEnter(t *testing.T, tools ...string) *edgenet {
	t.Helper()
	t.Parallel()
	testtools.Need(t, append(tools, "python3")...)
	return edgenetEnter(t)
}

// edgepythonQueue waits until so many wait for the lease, and returns their tickets.
func edgepythonQueue(c *processes, lease string, length int) (tickets []string) {
	c.t.Helper()
	eventually(c.t, fmt.Sprint(length, " wait for ", lease), func() bool {
		tickets = nil
		for _, waiter := range c.mustDo("GET", "/v1/leases/"+lease, "").list("waiters") {
			tickets = append(tickets, fmt.Sprint(waiter["ticket"]))
		}
		return len(tickets) == length
	})
	return tickets
}

// edgepythonSecure starts a cluster with TLS for the name cluster.test, whose only auth token is "secret".
func edgepythonSecure(t *testing.T, network *edgenet) (c *processes, cert, key string, flags []string) {
	t.Helper()
	dir := t.TempDir()
	cert, key, auth := filepath.Join(dir, "crt"), filepath.Join(dir, "key"), filepath.Join(dir, "auth.yaml")
	network.run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=test",
		"-addext", "subjectAltName=DNS:cluster.test,IP:127.0.1.1,IP:127.0.1.2,IP:127.0.1.3,IP:127.0.0.15", "-keyout", key, "-out", cert)
	policy := fmt.Sprintf("node_secret: %s\nprincipals:\n  job: {token_sha256: %x, acquire: [''], read: [''], write: ['']}\n",
		strings.Repeat("ab", 32), sha256.Sum256([]byte("secret")))
	if err := os.WriteFile(auth, []byte(policy), 0o600); err != nil {
		t.Fatal(err)
	}
	flags = append(stableFlags(), "--tls-cert", cert, "--tls-key", key, "--tls-ca", cert, "--auth-file", auth)
	return network.cluster(3, &tls.Config{RootCAs: pool(t, cert)}, flags...), cert, key, flags
}

// edgepythonServe serves HTTPS on the nodes' port of another address.
func edgepythonServe(t *testing.T, host, cert, key string, handler http.HandlerFunc) {
	t.Helper()
	listener, err := net.Listen("tcp", host+":"+edgenetPort)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: handler}
	t.Cleanup(func() { server.Close() })
	go server.ServeTLS(listener, cert, key)
}

func TestEdgePythonFailsOverPerAddress(t *testing.T) {
	network := edgepythonEnter(t, "openssl")
	if network == nil {
		return
	}
	c, cert, key, flags := edgepythonSecure(t, network)
	edgepythonServe(t, "127.0.0.13", cert, key, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	edgepythonServe(t, "127.0.0.14", cert, key, func(w http.ResponseWriter, r *http.Request) {
		for ; r.Context().Err() == nil; time.Sleep(50 * time.Millisecond) {
			io.WriteString(w, " ")
			w.(http.Flusher).Flush()
		}
	})
	alone := &process{name: "alone", dir: filepath.Join(t.TempDir(), "data"), url: "https://127.0.0.15:7001"}
	alone.args = append([]string{
		"server", "--name", alone.name, "--data-dir", alone.dir, "--http-addr", "127.0.0.15:7001", "--raft-addr", "127.0.0.15:7101",
		"--peers", alone.url + ",https://127.0.0.16:7001,https://127.0.0.17:7001", "--expect", "3",
	}, flags...)
	c.start(alone)
	defer c.kill(alone)
	bearer := []string{"Authorization", "Bearer secret"}
	eventually(t, "a node has no leader", func() bool { return c.do(alone, "GET", "/v1/kv/a", "", bearer...).text("code") == "no_leader" })

	py := edgepythonStart(t, "FENCEPOST_ENDPOINTS=https://cluster.test:7001\r", "FENCEPOST_TLS_CA="+cert+"\n", "FENCEPOST_AUTH_TOKEN=secret\r\n")
	for _, bad := range []struct{ kind, host, verdict string }{
		{"drops", "127.0.0.11", "drop"},
		{"refuses", "127.0.0.12", "accept"},
		{"hangs", "127.0.0.13", "accept"},
		{"trickles", "127.0.0.14", "accept"},
		{"leaderless", "127.0.0.15", "accept"},
	} {
		network.name("cluster.test", bad.host, edgenetHost(0), edgenetHost(1))
		for _, wait := range []string{"0", "math.inf"} {
			rule := network.rule("ip daddr "+bad.host+" tcp dport 7001", bad.verdict)
			py.run("with Lease(%q, ttl=600, wait=%s) as lease: lease.put(lease.name, 'h\\xe9llo')", bad.kind+wait, wait)
			rule.remove()
			if got := c.mustDo("GET", "/v1/kv/"+bad.kind+wait, "", bearer...); string(got.raw) != "héllo" {
				t.Errorf("the first address %s: got %s, want héllo", bad.kind, got)
			}
		}
	}

	// The certificate has this address, but not this name.
	network.name("other.test", edgenetHost(0))
	py.send("client = Client('https://other.test:7001'); client._nodes.endpoints[0]._resolve(); client._call('GET', '/livez', patience=3)")
	py.expect("certificate is not valid for 'other.test'")
}

func TestEdgePythonRenewsWithoutDNS(t *testing.T) {
	network := edgepythonEnter(t)
	if network == nil {
		return
	}
	c := network.cluster(3, nil, stableFlags()...)
	for i, name := range []string{"a", "b", "c"} {
		network.name(name, edgenetHost(i))
	}
	network.name("all", edgenetHost(0), edgenetHost(1), edgenetHost(2))
	py := edgepythonStart(t)

	network.dns[0].silence(true)
	py.run("names = Lease('names', ttl=30, client=Client('a:7001, b:7001, c:7001')).__enter__()")
	py.run("one = Lease('one', ttl=30, client=Client('all:7001')).__enter__()")
	if network.dns[0].unanswered() == 0 {
		t.Fatal("the first name server was not asked")
	}

	// Now no lookup succeeds, and the address in use goes silent, too.
	network.dns[1].silence(true)
	host := py.run("_ = one._client._nodes.pick().target[0]")
	drop := network.drop("ip daddr " + host + " tcp dport 7001 tcp flags syn")
	c.kill(c.nodes[slices.IndexFunc(c.nodes, func(n *process) bool { return n.http == host+":"+edgenetPort })])
	renewals := func(lease string) uint64 { return c.mustDo("GET", "/v1/leases/"+lease, "").number("renewals") }
	names, one := renewals("names"), renewals("one")
	eventually(t, "both leases are renewed without DNS", func() bool {
		return renewals("names") > names+1 && renewals("one") > one+1 && network.dns[1].unanswered() > 0
	})
	py.run("for lease in names, one: lease.put(lease.name, 'done'); lease.__exit__(None, None, None)")
	drop.remove()
	c.mustAcquire("names", time.Minute)
	c.mustAcquire("one", time.Minute)
}

// edgepythonNginx serves the cluster at http://127.0.0.1:8000/fencepost/, and a 503 of its own at /down/.
func edgepythonNginx(t *testing.T) (accessLog, errorLog string) {
	t.Helper()
	dir := t.TempDir()
	conf := `daemon off; master_process off; pid pid; events {}
http {
	log_format short '$status $request_uri';
	access_log access short;
	client_body_temp_path body; proxy_temp_path proxy;
	upstream nodes { server 127.0.1.1:7001; server 127.0.1.2:7001; server 127.0.1.3:7001; }
	server {
		listen 127.0.0.1:8000;
		location /fencepost/ { proxy_pass http://nodes/; proxy_read_timeout 35s; }
		location /down/ { return 503; }
	}
}`
	if err := os.WriteFile(filepath.Join(dir, "conf"), []byte(conf), 0o600); err != nil {
		t.Fatal(err)
	}
	errorLog = filepath.Join(dir, "errors")
	edgepythonSpawn(t, exec.Command("nginx", "-p", dir, "-c", "conf", "-e", errorLog), errorLog)
	eventually(t, "nginx listens", func() bool { return edgepythonRead(filepath.Join(dir, "pid")) != "" })
	return filepath.Join(dir, "access"), errorLog
}

func TestEdgePythonWaitsBehindNginx(t *testing.T) {
	network := edgepythonEnter(t, "nginx")
	if network == nil {
		return
	}
	c := network.cluster(3, nil, stableFlags()...)
	accessLog, errorLog := edgepythonNginx(t)
	token := c.mustAcquire("job", time.Hour)
	var waiters []*edgepython
	var tickets []string
	for i := range 3 {
		waiters = append(waiters, edgepythonStart(t, "FENCEPOST_ENDPOINTS=http://127.0.0.1:8000/fencepost/"))
		waiters[i].send("with Lease('job', ttl=600, wait=math.inf) as lease: lease.put('order', (Client().get('order') or b'') + b'%d')", i)
		tickets = edgepythonQueue(c, "job", i+1)
	}

	// 499: the client has ended the request, and not nginx.
	eventually(t, "all waiters have replaced their request", func() bool {
		return strings.Count(edgepythonRead(accessLog), "499 /fencepost/v1/leases/job/acquire") >= len(waiters)
	})
	if got := edgepythonQueue(c, "job", len(waiters)); !slices.Equal(got, tickets) {
		t.Errorf("the queue has the tickets %v, want %v", got, tickets)
	}
	c.release("job", token)
	for _, waiter := range waiters {
		waiter.expect("ok")
	}
	if got := c.mustDo("GET", "/v1/kv/order", ""); string(got.raw) != "012" {
		t.Errorf("the order of the grants: got %s, want 012", got)
	}
	if log := edgepythonRead(errorLog); strings.Contains(log, "upstream timed out") {
		t.Errorf("a request timed out:\n%s", log)
	}

	waiters[0].send("Client('127.0.0.1:8000/down')._call('GET', '/v1/kv/order', attempt=60, patience=0)")
	waiters[0].expect("503: answered by a proxy or other server at http://127.0.0.1:8000/down, not by fencepost")
}

func TestEdgePythonWaiterSitsOutAnOutage(t *testing.T) {
	network := edgepythonEnter(t)
	if network == nil {
		return
	}
	c := network.cluster(3, nil, stableFlags()...)
	token := c.mustAcquire("job", time.Hour)
	py := edgepythonStart(t, "FENCEPOST_ENDPOINTS="+c.urls())
	py.run("fencepost.PATIENCE_SECONDS = Client._call.__kwdefaults__['patience'] = 5")
	py.send("with Lease('job', ttl=600, wait=math.inf) as lease: _ = lease.token > %d", token)
	edgepythonQueue(c, "job", 1)

	c.kill(c.nodes...)
	eventually(t, "the outage outlasts the patience of a call", func() bool {
		return strings.Contains(edgepythonRead(filepath.Join(py.dir, "log")), "still waiting, and no node answers")
	})
	for _, n := range c.nodes {
		c.start(n)
	}
	c.release("job", token)
	py.expect("ok True")
}

func TestEdgePythonFollowsTheMembers(t *testing.T) {
	network := edgepythonEnter(t)
	if network == nil {
		return
	}
	c := network.cluster(3, nil, stableFlags()...)
	c.awaitMembers()
	// With this TTL, no renewal is due during the test.
	holder, waiter := edgepythonStart(t, "FENCEPOST_ENDPOINTS="+c.urls()), edgepythonStart(t, "FENCEPOST_ENDPOINTS="+c.urls())
	holder.run("lease = Lease('job', ttl=3600).__enter__()")
	waiter.send("with Lease('job', ttl=600, wait=math.inf) as lease: _ = lease._client.get('result')")
	edgepythonQueue(c, "job", 1)

	for i, old := range slices.Clone(c.nodes) {
		added := c.addNode(fmt.Sprint("new", i))
		eventually(t, "the holder knows "+added.name, func() bool {
			return strings.Contains(holder.run("_ = [str(member) for member in lease._client._nodes.members]"), added.url)
		})
		c.remove(old.name)
		c.forget(old)
		if i == 2 { // a removed node may also go on running
			defer c.kill(old)
			break
		}
		network.drop("ip daddr " + edgenetHost(i) + " tcp dport 7001 tcp flags syn")
		c.kill(old)
	}
	holder.run("lease.put('result', 'by the holder'); lease.__exit__(None, None, None)")
	waiter.expect("ok b'by the holder'")
}
