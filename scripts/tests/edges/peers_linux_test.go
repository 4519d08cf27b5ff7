//go:build suite

package edges

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// The simulator checks how long the faults of this file may last.

// serves reports whether a linearizable read at a node is answered.
func serves(n *nodes.Node) bool { return n.Do("GET", "/v1/kv/none", "").Status == 404 }

func awaitAllServe(t *testing.T, c *nodes.TestCluster) {
	t.Helper()
	for _, n := range c.Nodes {
		poll.Eventually(t, n.Name+" serves, and its status has only healthy nodes", func() bool {
			s, err := n.Status(t.Context())
			return err == nil && serves(n) && !slices.ContainsFunc(s.Nodes, func(m wire.Node) bool { return !m.Healthy })
		})
	}
}

func TestEdgeNodesSwapAddressesWhileDNSIsLate(t *testing.T) {
	t.Parallel()
	net := enterNetwork(t)
	if net == nil {
		return
	}
	c := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), Host: apiHost, HTTPPort: 7001, RaftPort: 7101, Flags: []string{"--insecure-no-auth"}})
	for i, n := range c.Nodes {
		net.Name(n.Name, apiHost(i))
		n.Flags = append(n.Flags, "--advertise-http", n.Name+":7001", "--advertise-raft", n.Name+":7101")
		n.SetPeers([]string{"http://n1:7001", "http://n2:7001", "http://n3:7001"})
	}
	c.StartAll()

	c.Kill(c.Nodes...)
	moved := func(i int) string { return apiHost((i + 1) % len(c.Nodes)) }
	for i, n := range c.Nodes {
		n.HTTP = moved(i) + ":7001"
		n.Raft = moved(i) + ":7101"
	}
	c.Launch(c.Nodes...)
	for _, n := range c.Nodes {
		poll.Eventually(t, n.Name+" has met the wrong node", func() bool {
			return !serves(n) && strings.Contains(n.Logs(), "another node has this address")
		})
	}
	for i, n := range c.Nodes {
		net.Name(n.Name, moved(i))
	}

	began := time.Now()
	awaitAllServe(t, c)
	t.Log("healed after", time.Since(began))
}

func TestEdgeALeaderBehindAFirewallGivesWay(t *testing.T) {
	t.Parallel()
	for name, ports := range map[string]string{"both ports": "{ 7001, 7101 }", "the API": "7001"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			net := enterNetwork(t)
			if net == nil {
				return
			}
			c := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Host: apiHost, HTTPPort: 7001, RaftPort: 7101, Flags: nodes.StableFlags()})
			leader, followers := c.Leader(), c.Followers()
			for _, n := range followers {
				poll.Eventually(t, n.Name+" has checked the leader", func() bool { return n.Do("GET", "/v1/cluster/formation", "").Body["leader_check"] != nil })
			}

			firewall := net.Filter("ip daddr "+strings.TrimSuffix(leader.HTTP, ":7001")+" tcp dport "+ports, "drop")

			for _, n := range followers {
				poll.Eventually(t, n.Name+" serves", func() bool { return serves(n) })
			}
			firewall.Remove()
			awaitAllServe(t, c)
		})
	}
}

func TestEdgeADistantClusterFormsWithTLS(t *testing.T) {
	t.Parallel()
	const roundTrip = 200 * time.Millisecond
	distant := func(address string) string {
		proxy, err := faultproxy.NewTCP(address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(proxy.Close)
		proxy.Delay(roundTrip / 2)
		return fmt.Sprint("127.0.0.1:", proxy.Port())
	}
	c := nodes.Prepare(t, nodes.Config{Program: testtools.Program(t), TLS: true, Flags: nodes.StableFlags()})
	var urls []string
	for _, n := range c.Nodes {
		api := distant(n.HTTP)
		urls = append(urls, "https://"+api)
		n.Flags = append(n.Flags, "--advertise-http", api, "--advertise-raft", distant(n.Raft))
	}
	for _, n := range c.Nodes {
		n.SetPeers(urls)
	}

	c.StartAll()

	awaitAllServe(t, c)
	leader, follower := c.Leader(), c.Follower()
	if began := time.Now(); serves(leader) && time.Since(began) < roundTrip {
		t.Errorf("a read took %s, so no follower has confirmed it", time.Since(began))
	}
	c.Kill(leader)
	poll.Eventually(t, "the others serve", func() bool { return serves(follower) })
}
