//go:build compat

package compat

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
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

	"fencepost/client"
)

// A cluster is three processes on loopback, each of any version.
type cluster struct {
	t     *testing.T
	dir   string // the working directory of nodes and commands
	nodes []*node
	token string // of an admin; "": there are no permissions
	api   *client.Client
}

type node struct {
	name, http, raft string
	process          *os.Process // nil: stopped by the test
	exited           chan struct{}
}

// startCluster starts nodes of a version, with a permissions file that it wrote, if it has permissions.
func startCluster(t *testing.T, v *version) *cluster {
	c := &cluster{t: t, dir: t.TempDir()}
	for _, name := range []string{"n1", "n2", "n3"} {
		c.nodes = append(c.nodes, &node{name: name, http: freeAddress(t), raft: freeAddress(t)})
	}
	options := []client.Option{client.WithPatience(patience), client.WithConnectTimeout(patience)}
	if v != format1 {
		c.token = c.cli(v, "auth", "add", "ops", "--admin", "--read=", "--write=", "--acquire=", "--watch=")
		options = append(options, client.WithBearerToken(c.token))
	}
	var err error
	c.api, err = client.New(strings.Split(c.endpoints(), ","), options...)
	must(t, err)
	t.Cleanup(c.close)
	c.start(v, c.nodes...)
	return c
}

// freeAddress avoids 127.0.0.1, where an outgoing connection could take the port during a restart.
func freeAddress(t *testing.T) string {
	l, err := net.Listen("tcp", fmt.Sprintf("127.%d.%d.%d:0", 1+rand.N(250), rand.N(250), 1+rand.N(250)))
	must(t, err)
	defer l.Close()
	return l.Addr().String()
}

func (c *cluster) close() {
	c.api.Close()
	c.stop(syscall.SIGKILL, c.nodes...)
	for _, n := range c.nodes {
		if log, err := os.ReadFile(filepath.Join(c.dir, n.name+".log")); err == nil && c.t.Failed() {
			c.t.Logf("the log of %s ends with:\n%s", n.name, log[max(0, len(log)-1500):])
		}
	}
}

func (c *cluster) endpoints() string {
	var urls []string
	for _, n := range c.nodes {
		urls = append(urls, "http://"+n.http)
	}
	return strings.Join(urls, ",")
}

// server has timeouts that a busy machine does not reach.
func (c *cluster) server(ctx context.Context, v *version, n *node) *exec.Cmd {
	cmd := command(ctx, c.dir, v.program, "server", "--name", n.name, "--data-dir", n.name,
		"--http-addr", n.http, "--raft-addr", n.raft, "--peers", c.endpoints(), "--expect=3", "--snapshot-entries=100",
		"--heartbeat-timeout=1s", "--election-timeout=1s", "--leader-lease=1s", "--disk-bound=1h", "--waiter-grace=1h")
	if c.token != "" {
		cmd.Args = append(cmd.Args, "--auth-file=auth.yaml")
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// start starts nodes, and waits until the whole cluster is healthy.
func (c *cluster) start(v *version, nodes ...*node) {
	c.t.Helper()
	for _, n := range nodes {
		log, err := os.OpenFile(filepath.Join(c.dir, n.name+".log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
		must(c.t, err)
		cmd := c.server(context.Background(), v, n)
		cmd.Stderr = log
		must(c.t, cmd.Start())
		log.Close()
		n.process, n.exited = cmd.Process, make(chan struct{})
		go func() { cmd.Wait(); close(n.exited) }()
	}
	c.eventually(c.healthy)
}

func (c *cluster) healthy() error {
	for _, n := range c.nodes {
		if _, err := c.get(n, "/readyz"); err != nil {
			return err
		}
	}
	s, err := c.api.Cluster(c.t.Context())
	if err == nil && (len(s.Nodes) != len(c.nodes) || slices.ContainsFunc(s.Nodes, func(n client.NodeStatus) bool { return !n.Healthy || n.Role != "voter" })) {
		err = fmt.Errorf("not all nodes are healthy voters: %+v", s.Nodes)
	}
	return err
}

func (c *cluster) stop(signal syscall.Signal, nodes ...*node) {
	for _, n := range nodes {
		if n.process == nil {
			continue
		}
		if err := n.process.Signal(signal); err != nil {
			c.t.Errorf("stopping %s: %v", n.name, err)
		}
		select {
		case <-n.exited:
			n.process = nil
		case <-time.After(patience):
			c.t.Fatalf("%s does not stop", n.name)
		}
	}
}

// eventually retries until f succeeds. It fails at once if a node exits, as one does whose state
// differs from the leader's.
func (c *cluster) eventually(f func() error) {
	c.t.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
		for _, n := range c.nodes {
			if n.process != nil && n.process.Signal(syscall.Signal(0)) != nil {
				c.t.Fatalf("%s has exited", n.name)
			}
		}
		err := f()
		if err == nil {
			return
		}
		if time.Now().After(end) || c.t.Failed() {
			c.t.Fatal(err)
		}
	}
}

func (c *cluster) get(n *node, path string) (string, error) {
	_, body, err := c.answer(n, path, http.StatusOK)
	return string(body), err
}

// answer sends a GET request. Any other status than the wanted one is an error.
func (c *cluster) answer(n *node, path string, want int) (http.Header, []byte, error) {
	r, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, "http://"+n.http+path, nil)
	if err != nil {
		return nil, nil, err
	}
	r.Header.Set("Authorization", "Bearer "+c.token)
	answer, err := (&http.Client{Timeout: patience}).Do(r)
	if err != nil {
		return nil, nil, err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if answer.StatusCode != want {
		err = fmt.Errorf("GET %s at %s: %s: %s", path, n.name, answer.Status, body)
	}
	return answer.Header, body, err
}

// client prepares a program that uses this cluster.
func (c *cluster) client(program string, args ...string) *exec.Cmd {
	cmd := command(c.t.Context(), c.dir, program, args...)
	cmd.Env = append(cmd.Env, "FENCEPOST_ENDPOINTS="+c.endpoints(), "FENCEPOST_AUTH_TOKEN="+c.token, "FENCEPOST_TIMEOUT="+patience.String())
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd
}

// cli runs a command that has to succeed.
func (c *cluster) cli(v *version, args ...string) string {
	c.t.Helper()
	return mustOutput(c.t, c.client(v.program, args...))
}

func (c *cluster) acquire(v *version, lease string) (token string) {
	c.t.Helper()
	return c.cli(v, "acquire", lease, "--holder=compat", "--ttl=1h", "-o", "token")
}

// transfer makes a node the leader, with the flag that format1 had for it.
func (c *cluster) transfer(to *node) {
	c.t.Helper()
	c.eventually(func() error {
		out, err := output(c.client(current.program, "cluster", "transfer", "--to", to.name))
		if err == nil && !strings.HasPrefix(out, to.name) {
			err = fmt.Errorf("transfer to %s: %s", to.name, out)
		}
		return err
	})
}

// awaitSnapshots adds log entries until every node has written a snapshot.
func (c *cluster) awaitSnapshots() {
	c.t.Helper()
	g, err := c.api.Grant(c.t.Context(), "filler", client.TTL(time.Hour))
	must(c.t, err)
	c.eventually(func() error {
		for range 10 {
			_, err := c.api.Renew(c.t.Context(), "filler", g.Token, time.Hour)
			must(c.t, err)
		}
		for _, n := range c.nodes {
			if found, _ := filepath.Glob(filepath.Join(c.dir, n.name, "snapshots", "*[0-9]")); len(found) == 0 {
				return fmt.Errorf("%s has no snapshot", n.name)
			}
		}
		return nil
	})
}
