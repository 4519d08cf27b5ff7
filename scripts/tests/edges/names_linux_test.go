//go:build suite

package edges

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// awaitLog waits until a node that keeps running has logged a line with all these texts.
func awaitLog(t *testing.T, n *nodes.Node, texts ...string) {
	t.Helper()
	poll.Eventually(t, n.Name+" logs "+strings.Join(texts, " and "), func() bool {
		if !n.Running() {
			t.Fatalf("%s has exited", n.Name)
		}
		log, _ := os.ReadFile(n.Log)
		return slices.ContainsFunc(strings.Split(string(log), "\n"), func(line string) bool {
			return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(line, text) })
		})
	})
}

func TestEdgeProxyANodeWaitsForItsNames(t *testing.T) {
	t.Parallel()
	net := enterNetwork(t)
	if net == nil {
		return
	}
	const waiting = "waiting for a name to resolve"
	c := net.cluster(1)
	n := c.Nodes[0]
	plain := slices.Clip(n.Flags)
	_, raftPort, _ := strings.Cut(n.Raft, ":")
	restart := func(wiped bool, flags ...string) {
		c.Kill(n)
		os.Remove(n.Log)
		if wiped {
			os.RemoveAll(n.Dir)
		}
		n.Flags = append(plain, flags...)
		c.Launch(n)
	}
	terminate := func() {
		t.Helper()
		c.Terminate(n)
		if !n.ExitState().Success() {
			t.Errorf("after TERM: %s", n.ExitState())
		}
		c.Launch(n)
	}
	for _, tt := range []struct {
		flag, name, port, ip string
		wiped                bool
	}{
		{"--advertise-raft", "raft-a.test", raftPort, "127.0.0.1", false},
		{"--advertise-raft", "raft-b.test", raftPort, "127.0.0.1", true},
		{"--raft-addr", "raft-c.test", raftPort, "127.0.0.1", false},
		{"--advertise-http", "api-a.test", apiPort, apiHost(0), true},
		{"--http-addr", "api-b.test", apiPort, apiHost(0), true},
	} {
		restart(tt.wiped, tt.flag, tt.name+":"+tt.port, "--insecure-no-auth")
		awaitLog(t, n, waiting, tt.flag, tt.name)
		if tt.flag != "--http-addr" {
			if ready := n.Do("GET", "/readyz", ""); ready.Status != 503 || !strings.Contains(string(ready.Raw), tt.name) || n.Do("GET", "/livez", "").Status != 200 {
				t.Errorf("%s: while it waits: %s", tt.flag, ready)
			}
		}
		terminate()
		net.Name(tt.name, tt.ip)
		c.AwaitReady(n)
	}

	t.Log("the name still has the address of another machine")
	net.Name("moved.test", "192.0.2.1")
	restart(true, "--raft-addr", "moved.test:"+raftPort, "--insecure-no-auth")
	awaitLog(t, n, waiting, "192.0.2.1")
	net.Name("moved.test", "127.0.0.1")
	c.AwaitReady(n)

	t.Log("a member does without the name of its API")
	restart(false, "--advertise-http", "api-c.test:"+apiPort)
	awaitLog(t, n, "does not resolve", "api-c.test")
	c.API.Acquire("meanwhile", time.Minute)

	t.Log("a peer's name")
	restart(true, "--peers", "http://peer:"+apiPort)
	awaitLog(t, n, "http://peer:", "does not resolve")
	net.Name("peer", apiHost(0))
	c.AwaitReady(n)

	t.Log("the name servers are silent")
	silent := net.Filter("udp dport 53", "drop")
	restart(false, "--advertise-raft", "raft-a.test:"+raftPort)
	awaitLog(t, n, waiting, "raft-a.test")
	terminate()
	silent.Remove()
	c.AwaitReady(n)
}
