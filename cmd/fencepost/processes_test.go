package main

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }

func build(t *testing.T) string {
	t.Helper()
	return testtools.Program(t)
}

// processes is a cluster of real server processes on loopback.
type processes struct {
	t     *testing.T
	bin   string
	nodes []*process
	tls   *tls.Config // nil: the API is plain HTTP
}

// A process is a node whose arguments a test may rewrite.
type process struct {
	nodes.Process
	name, dir, http, raft, url string
	args                       []string
}

func startProcesses(t *testing.T, count int, flags ...string) *processes {
	t.Helper()
	return startProcessesOn(t, count, nil, func(*process) []string { return flags })
}

// startStable starts three nodes for a test that relies on who leads. With the default
// timeouts, a busy machine causes elections.
func startStable(t *testing.T) *processes {
	t.Helper()
	c := startProcesses(t, 3, stableFlags()...)
	c.awaitMembers()
	return c
}

func stableFlags() []string {
	return []string{"--heartbeat-timeout", "2s", "--election-timeout", "2s", "--leader-lease", "2s"}
}

// startProcessesOn is startProcesses with an API over TLS, unless conf is nil, and flags
// for each node.
func startProcessesOn(t *testing.T, count int, conf *tls.Config, flags func(*process) []string) *processes {
	t.Helper()
	c := &processes{t: t, bin: build(t), tls: conf}
	layout, err := nodes.New(nodes.Config{Program: c.bin, Count: count, Dir: t.TempDir(), ClientTLS: conf})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { layout.Close() })
	for _, l := range layout.Nodes {
		n := &process{name: l.Name, dir: l.Dir, http: l.HTTP, raft: l.Raft, url: l.URL(), args: l.Args()}
		own := flags(n) // it may change n.args
		n.args = append(n.args, own...)
		c.nodes = append(c.nodes, n)
	}
	for _, n := range c.nodes {
		c.start(n)
	}
	c.awaitReady(c.nodes...)
	return c
}

func freePorts(t *testing.T, count int) []int {
	t.Helper()
	return testtools.Ports(t, count)
}

func (c *processes) start(n *process) {
	c.t.Helper()
	if n.Log == "" {
		n.Name, n.Log = n.name, n.dir+".log"
		n.EndWith(c.t)
	}
	if err := n.Launch(exec.Command(c.bin, n.args...), false); err != nil {
		c.t.Fatal(err)
	}
}

func (n *process) running() bool { return n.Running() }

// kill ends processes with signal 9, and sees them gone.
func (c *processes) kill(nodes ...*process) {
	c.t.Helper()
	for _, n := range nodes {
		if err := n.Signal(syscall.SIGKILL); err != nil {
			c.t.Errorf("kill %s: %v", n.name, err)
		}
	}
	for _, n := range nodes {
		n.waitGone(c.t)
	}
}

func (n *process) waitGone(t *testing.T) {
	t.Helper()
	if err := n.WaitExit(20 * time.Second); err != nil {
		t.Fatal(err)
	}
}

func (c *processes) signal(n *process, s syscall.Signal) {
	c.t.Helper()
	if err := n.Signal(s); err != nil {
		c.t.Fatal(err)
	}
}

func (c *processes) awaitReady(nodes ...*process) {
	c.t.Helper()
	for _, n := range nodes {
		poll.Eventually(c.t, n.name+" is ready", func() bool {
			if !n.running() {
				c.t.Fatalf("%s has ended by itself", n.name)
			}
			return c.get(n, "/readyz").status == 200
		})
	}
}

// leader is the node that says it leads, other than those named.
func (c *processes) leader(except ...*process) *process {
	c.t.Helper()
	var found *process
	poll.Eventually(c.t, "there is a leader", func() bool {
		for _, n := range c.nodes {
			for _, e := range except {
				if n == e {
					n = nil
					break
				}
			}
			if n == nil || !n.running() {
				continue
			}
			r := c.get(n, "/v1/cluster")
			for _, m := range r.list("nodes") {
				if m["leader"] != true {
					continue
				}
				for _, l := range c.nodes {
					ok := l.name == m["name"]
					for _, e := range except {
						ok = ok && l != e
					}
					if ok && c.get(l, "/readyz").status == 200 {
						found = l
						return true
					}
				}
			}
		}
		return false
	})
	return found
}

func (c *processes) follower() *process {
	l := c.leader()
	for _, n := range c.nodes {
		if n != l && n.running() {
			return n
		}
	}
	c.t.Fatal("no follower runs")
	return nil
}

// answer is what a node said; status 0: nothing.
type answer struct {
	status int
	header http.Header
	raw    []byte
	body   map[string]any
	err    error
}

func (a answer) number(field string) uint64 {
	f, _ := a.body[field].(json.Number)
	n, _ := f.Int64()
	return uint64(n)
}

func (a answer) text(field string) string {
	s, _ := a.body[field].(string)
	return s
}

func (a answer) list(field string) (list []map[string]any) {
	items, _ := a.body[field].([]any)
	for _, i := range items {
		if m, ok := i.(map[string]any); ok {
			list = append(list, m)
		}
	}
	return list
}

func (a answer) String() string { return fmt.Sprintf("%d %s %v", a.status, a.raw, a.err) }

func (c *processes) do(n *process, method, path, body string, header ...string) answer {
	req, err := http.NewRequest(method, n.url+path, strings.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	client := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: c.tls}}
	resp, err := client.Do(req)
	if err != nil {
		return answer{err: err}
	}
	return answerOf(resp)
}

func answerOf(resp *http.Response) answer {
	defer resp.Body.Close()
	raw, err := io.ReadAll(resp.Body)
	a := answer{status: resp.StatusCode, header: resp.Header, raw: raw, err: err}
	d := json.NewDecoder(bytes.NewReader(raw))
	d.UseNumber()
	d.Decode(&a.body) // not everything is JSON
	return a
}

func (c *processes) get(n *process, path string) answer { return c.do(n, "GET", path, "") }

// mustDo repeats a request with one key until it is answered with something
// other than "not now" or "unknown", at any node that runs.
func (c *processes) mustDo(method, path, body string, header ...string) answer {
	c.t.Helper()
	header = append(header, "Idempotency-Key", rand.Text())
	var a answer
	i := 0
	poll.Eventually(c.t, method+" "+path+" is answered", func() bool {
		n := c.nodes[i%len(c.nodes)]
		i++
		if !n.running() {
			return false
		}
		a = c.do(n, method, path, body, header...)
		return a.status != 0 && a.status < 500
	})
	return a
}

func (c *processes) mustAcquire(name string, ttl time.Duration) uint64 {
	c.t.Helper()
	a := c.mustDo("POST", "/v1/leases/"+name+"/acquire", fmt.Sprintf(`{"holder":"test","ttl_ms":%d}`, ttl.Milliseconds()))
	if a.status != 200 || a.number("token") == 0 {
		c.t.Fatalf("acquire %s: %s", name, a)
	}
	return a.number("token")
}

func (c *processes) put(key string, token uint64, value string, header ...string) answer {
	c.t.Helper()
	return c.mustDo("PUT", "/v1/kv/"+key, value, append(header, "Fencing-Token", fmt.Sprint(token))...)
}

func (c *processes) release(name string, token uint64) answer {
	c.t.Helper()
	return c.mustDo("POST", "/v1/leases/"+name+"/release", fmt.Sprintf(`{"token":%d}`, token))
}
