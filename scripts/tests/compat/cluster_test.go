//go:build suite

package compat

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// A cluster is three processes on loopback, each of any version.
type cluster struct {
	*nodes.TestCluster // its directory is also the working directory of commands
	t                  *testing.T
	api                *client.Client
	founder            *version // that all nodes had at first
}

// patientFlags set timeouts that a busy machine does not reach.
func patientFlags() []string {
	return []string{"--heartbeat-timeout=1s", "--election-timeout=1s", "--leader-lease=1s", "--disk-bound=1h", "--waiter-grace=1h"}
}

// startCluster starts nodes of a version, with a permissions file that it wrote, if it has permissions.
func startCluster(t *testing.T, v *version) *cluster {
	return startClusterWith(t, v, nodes.Config{Permissions: v != format1})
}

// startClusterWith is like startCluster, but has the TLS and permissions of config.
func startClusterWith(t *testing.T, v *version, config nodes.Config) *cluster {
	config.Program = v.program
	config.Flags = append(patientFlags(), "--snapshot-entries=100")
	c := &cluster{t: t, founder: v, TestCluster: nodes.Prepare(t, config)}
	for _, n := range c.Nodes {
		n.Wrap = func(cmd *exec.Cmd) *exec.Cmd { return command(context.Background(), c.Dir, cmd.Path, cmd.Args[1:]...) }
		n.OnCrash = func(state *os.ProcessState) { t.Errorf("%s has exited: %s", n.Name, state) }
	}
	options := []client.Option{client.WithPatience(patience), client.WithConnectTimeout(patience)}
	if c.Token != "" {
		options = append(options, client.WithBearerToken(c.Token))
	}
	if config.TLS {
		options = append(options, client.WithTLS(c.TLS))
	}
	var err error
	c.api, err = client.New(c.URLs(), options...)
	must(t, err)
	t.Cleanup(func() { c.api.Close() })
	c.start(v, c.Nodes...)
	return c
}

// start starts nodes, and waits until the whole cluster is healthy.
func (c *cluster) start(v *version, stopped ...*nodes.Node) {
	c.t.Helper()
	for _, n := range stopped {
		n.Program = v.program
	}
	c.Launch(stopped...)
	c.awaitAll()
}

// upgrade restarts nodes with the current version, one at a time.
func (c *cluster) upgrade(all ...*nodes.Node) {
	c.t.Helper()
	for _, n := range all {
		c.Terminate(n)
		c.start(current, n)
	}
}

// upgradeAtOnce stops all nodes, and starts them with the current version.
func (c *cluster) upgradeAtOnce() {
	c.t.Helper()
	c.Terminate(c.Nodes...)
	c.start(current, c.Nodes...)
}

// upgradeAtLeast upgrades only n if the cluster is of a recent release, and otherwise all nodes at once.
func (c *cluster) upgradeAtLeast(n *nodes.Node) {
	c.t.Helper()
	if c.founder.isRecent() {
		c.upgrade(n)
	} else {
		c.upgradeAtOnce()
	}
}

// awaitAll waits until all nodes are ready, and healthy voters.
func (c *cluster) awaitAll() {
	c.t.Helper()
	c.AwaitReady(c.Nodes...)
	c.AwaitHealthy()
}

func (c *cluster) get(n *nodes.Node, path string) (string, error) {
	_, body, err := c.answer(n, path, http.StatusOK)
	return string(body), err
}

// answer sends a GET request. Any other status than the wanted one is an error.
func (c *cluster) answer(n *nodes.Node, path string, want int) (http.Header, []byte, error) {
	r, err := http.NewRequestWithContext(c.t.Context(), http.MethodGet, n.URL()+path, nil)
	if err != nil {
		return nil, nil, err
	}
	r.Header.Set("Authorization", "Bearer "+c.Token)
	answer, err := (&http.Client{Timeout: patience}).Do(r)
	if err != nil {
		return nil, nil, err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if answer.StatusCode != want {
		err = fmt.Errorf("GET %s at %s: %s: %s", path, n.Name, answer.Status, body)
	}
	return answer.Header, body, err
}

// client prepares a program that uses this cluster.
func (c *cluster) client(program string, args ...string) *exec.Cmd {
	cmd := command(c.t.Context(), c.Dir, program, args...)
	cmd.Env = append(cmd.Env, "FENCEPOST_ENDPOINTS="+c.Endpoints(), "FENCEPOST_AUTH_TOKEN="+c.Token, "FENCEPOST_TIMEOUT="+patience.String())
	if c.CAFile != "" {
		cmd.Env = append(cmd.Env, "FENCEPOST_TLS_CA="+c.CAFile)
	}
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

// transfer makes a node the leader.
func (c *cluster) transfer(to *nodes.Node) {
	c.t.Helper()
	poll.Succeeds(c.t, func() error {
		out, err := output(c.client(current.program, "cluster", "transfer", to.Name))
		if err == nil && !strings.HasPrefix(out, to.Name) {
			err = fmt.Errorf("transfer to %s: %s", to.Name, out)
		}
		return err
	})
}

// awaitSnapshots adds log entries until every node has written a snapshot.
func (c *cluster) awaitSnapshots() {
	c.t.Helper()
	g, err := c.api.Grant(c.t.Context(), "filler", client.TTL(time.Hour))
	must(c.t, err)
	poll.Succeeds(c.t, func() error {
		for range 10 {
			_, err := c.api.Renew(c.t.Context(), "filler", g.Token, time.Hour)
			must(c.t, err)
		}
		for _, n := range c.Nodes {
			if found, _ := filepath.Glob(filepath.Join(n.Dir, "snapshots", "*[0-9]")); len(found) == 0 {
				return fmt.Errorf("%s has no snapshot", n.Name)
			}
		}
		return nil
	})
}

// awaitNewSnapshot adds log entries until the node has written another snapshot.
func (c *cluster) awaitNewSnapshot(n *nodes.Node) {
	c.t.Helper()
	before := snapshotIndex(n)
	poll.Succeeds(c.t, func() error {
		for range 20 {
			_, err := c.api.Release(c.t.Context(), "filler", 1)
			must(c.t, err)
		}
		if snapshotIndex(n) == before {
			return fmt.Errorf("%s has no new snapshot", n.Name)
		}
		return nil
	})
}

// snapshotIndex returns the Raft index of a node's newest snapshot, or 0. The API's indexes can be far above Raft's.
func snapshotIndex(n *nodes.Node) (newest uint64) {
	found, _ := filepath.Glob(filepath.Join(n.Dir, "snapshots", "*[0-9]")) // the pattern is valid
	for _, path := range found {
		var term, index uint64
		if _, err := fmt.Sscanf(filepath.Base(path), "%d-%d-", &term, &index); err == nil {
			newest = max(newest, index)
		}
	}
	return newest
}
