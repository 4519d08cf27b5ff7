// Package nodes runs fencepost servers as real processes on loopback, for tests and tools.
// It also allocates their ports.
//
// A test calls [Start]. Its methods fail the test in place of returning errors. When the test
// ends the nodes are killed, and their logs are printed if it has failed:
//
//	func TestMain(m *testing.M) { testtools.Main(m) }
//
//	c := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Flags: nodes.StableFlags()})
//	api, err := client.New(c.URLs())
//	old := c.Leader()
//	c.Kill(old)
//	c.Leader() // waits for the next
//	c.Restart(old)
//
// testtools.StartNodes and testtools.StartStable are short forms for the usual clusters.
// [Node.Do] sends one HTTP request to one node, and [API] retries a request at all of them.
// Package cli runs the command line.
//
// A tool calls [New], [Cluster.Start] and [Cluster.Close]. So does a test that has to change a
// [Node] before it starts; [Prepare] is New for it.
//
// For ports of other programs, tests use testtools.Ports, which wraps [ReservePorts].
package nodes
