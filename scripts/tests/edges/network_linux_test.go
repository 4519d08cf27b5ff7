//go:build suite

package edges

import (
	"fmt"
	"testing"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testnet"
	"fencepost/scripts/testkit/testtools"
)

// privateNetwork is the private network of a test that runs in a child process.
type privateNetwork struct {
	*testnet.Network
	t *testing.T
}

// enterNetwork runs the calling test or subtest again, in a child process with network and mount
// namespaces of its own. It returns the network in the child, and nil in the parent once the child has ended:
//
//	t.Parallel()
//	net := enterNetwork(t)
//	if net == nil {
//		return
//	}
func enterNetwork(t *testing.T) *privateNetwork {
	t.Helper()
	if !testnet.IsChild() {
		testnet.RunAsChild(t)
		return nil
	}
	return &privateNetwork{testnet.OfChild(t), t}
}

// apiPort is the API port of all nodes that privateNetwork.cluster starts.
const apiPort = "7001"

// apiHost is the address of the node with this index: 127.0.1.1, 127.0.1.2 and so on.
func apiHost(i int) string { return fmt.Sprint("127.0.1.", i+1) }

// cluster starts nodes with an API address for each and one port for all, as behind one DNS name.
// Raft stays on 127.0.0.1.
func (n *privateNetwork) cluster(count int, flags ...string) *nodes.TestCluster {
	n.t.Helper()
	c := nodes.Prepare(n.t, nodes.Config{Program: testtools.Program(n.t), Count: count, Flags: flags})
	for i, node := range c.Nodes {
		node.HTTP = apiHost(i) + ":" + apiPort
	}
	for _, node := range c.Nodes {
		node.SetPeers(c.URLs())
	}
	c.Launch(c.Nodes...)
	c.AwaitReady(c.Nodes...)
	return c
}
