// Package trial helps to test the integrations under failures. It runs three real nodes and kills their leader, and it
// pauses and kills processes while they hold a lease.
package trial

import (
	"os"
	"testing"

	"fencepost/client"
	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// A Cluster is a cluster of three nodes that a test has started.
type Cluster struct {
	t      testing.TB
	nodes  *nodes.TestCluster
	env    []string
	Client *client.Client
}

// Start starts a cluster. It runs the program that FENCEPOST_BIN names, or else one built from this checkout.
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

// KillLeader kills the leader with SIGKILL, calls meanwhile, and then restarts the killed node.
func (c *Cluster) KillLeader(meanwhile func()) {
	c.t.Helper()
	leader := c.nodes.Leader()
	c.nodes.Kill(leader)
	meanwhile()
	c.nodes.Restart(leader)
}

// Eventually polls until done returns true. It fails the test after a generous timeout.
func Eventually(t testing.TB, what string, done func() bool) {
	t.Helper()
	poll.Eventually(t, what, done)
}
