// Package trial tests programs that use our leases: with three real nodes, of which the leader is
// killed, and with processes that are stopped and killed while they hold the lease.
package trial

import (
	"os"
	"testing"

	"fencepost/client"
	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// A Cluster is three nodes of a test.
type Cluster struct {
	t      testing.TB
	nodes  *nodes.TestCluster
	env    []string
	Client *client.Client
}

// Start starts the nodes of FENCEPOST_BIN, or else of this checkout.
func Start(t testing.TB) *Cluster {
	t.Helper()
	program := os.Getenv("FENCEPOST_BIN")
	if program == "" {
		program = checkout.Program(t)
	}
	c := &Cluster{t: t, nodes: nodes.Start(t, nodes.Config{Program: program})}
	c.env = c.nodes.ClientEnv()
	var err error
	if c.Client, err = client.New(c.nodes.URLs()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Client.Close() })
	return c
}

// KillLeader kills the leader with signal 9. The node starts again when meanwhile has returned.
func (c *Cluster) KillLeader(meanwhile func()) {
	c.t.Helper()
	leader := c.nodes.Leader()
	c.nodes.Kill(leader)
	meanwhile()
	c.nodes.Restart(leader)
}

// Eventually polls until done, within a bound that only a fault exceeds.
func Eventually(t testing.TB, what string, done func() bool) {
	t.Helper()
	poll.Eventually(t, what, done)
}
