//go:build edges

package main

import (
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
)

// edgeproxyAwaitLog waits until a node that keeps running has logged a line with all these texts.
func edgeproxyAwaitLog(t *testing.T, n *process, texts ...string) {
	t.Helper()
	poll.Eventually(t, n.name+" logs "+strings.Join(texts, " and "), func() bool {
		if !n.running() {
			t.Fatalf("%s has exited", n.name)
		}
		log, _ := os.ReadFile(n.dir + ".log")
		return slices.ContainsFunc(strings.Split(string(log), "\n"), func(line string) bool {
			return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(line, text) })
		})
	})
}

func TestEdgeProxyANodeWaitsForItsNames(t *testing.T) {
	t.Parallel()
	net := edgenetEnter(t)
	if net == nil {
		return
	}
	const waiting = "waiting for a name to resolve"
	c := net.cluster(1, nil)
	n := c.nodes[0]
	plain := slices.Clip(n.args)
	_, raftPort, _ := strings.Cut(n.raft, ":")
	restart := func(wiped bool, flags ...string) {
		c.kill(n)
		os.Remove(n.dir + ".log")
		if wiped {
			os.RemoveAll(n.dir)
		}
		n.args = append(plain, flags...)
		c.start(n)
	}
	terminate := func() {
		t.Helper()
		c.signal(n, syscall.SIGTERM)
		if n.waitGone(t); !n.ExitState().Success() {
			t.Errorf("after TERM: %s", n.ExitState())
		}
		c.start(n)
	}
	for _, tt := range []struct {
		flag, name, port, ip string
		wiped                bool
	}{
		{"--advertise-raft", "raft-a.test", raftPort, "127.0.0.1", false},
		{"--advertise-raft", "raft-b.test", raftPort, "127.0.0.1", true},
		{"--raft-addr", "raft-c.test", raftPort, "127.0.0.1", false},
		{"--advertise-http", "api-a.test", edgenetPort, edgenetHost(0), true},
		{"--http-addr", "api-b.test", edgenetPort, edgenetHost(0), true},
	} {
		restart(tt.wiped, tt.flag, tt.name+":"+tt.port, "--insecure-no-auth")
		edgeproxyAwaitLog(t, n, waiting, tt.flag, tt.name)
		if tt.flag != "--http-addr" {
			if ready := c.get(n, "/readyz"); ready.status != 503 || !strings.Contains(string(ready.raw), tt.name) || c.get(n, "/livez").status != 200 {
				t.Errorf("%s: while it waits: %s", tt.flag, ready)
			}
		}
		terminate()
		net.name(tt.name, tt.ip)
		c.awaitReady(n)
	}

	t.Log("the name still has the address of another machine")
	net.name("moved.test", "192.0.2.1")
	restart(true, "--raft-addr", "moved.test:"+raftPort, "--insecure-no-auth")
	edgeproxyAwaitLog(t, n, waiting, "192.0.2.1")
	net.name("moved.test", "127.0.0.1")
	c.awaitReady(n)

	t.Log("a member does without the name of its API")
	restart(false, "--advertise-http", "api-c.test:"+edgenetPort)
	edgeproxyAwaitLog(t, n, "does not resolve", "api-c.test")
	c.mustAcquire("meanwhile", time.Minute)

	t.Log("a peer's name")
	restart(true, "--peers", "http://peer:"+edgenetPort)
	edgeproxyAwaitLog(t, n, "http://peer:", "does not resolve")
	net.name("peer", edgenetHost(0))
	c.awaitReady(n)

	t.Log("the name servers are silent")
	silent := net.drop("udp dport 53")
	restart(false, "--advertise-raft", "raft-a.test:"+raftPort)
	edgeproxyAwaitLog(t, n, waiting, "raft-a.test")
	terminate()
	silent.remove()
	c.awaitReady(n)
}
