package testtools

import (
	"testing"

	"fencepost/scripts/testkit/nodes"
)

// StartNodes starts a cluster of the built program with these flags, and waits until all nodes are ready.
func StartNodes(t testing.TB, count int, flags ...string) *nodes.TestCluster {
	t.Helper()
	c := nodes.Prepare(t, nodes.Config{Program: Program(t), Count: count, Flags: flags})
	c.Launch(c.Nodes...)
	c.AwaitReady(c.Nodes...)
	return c
}

// StartStable starts three healthy voters for a test that relies on who leads. See nodes.StableFlags.
func StartStable(t testing.TB) *nodes.TestCluster {
	t.Helper()
	return nodes.Start(t, nodes.Config{Program: Program(t), Flags: nodes.StableFlags()})
}
