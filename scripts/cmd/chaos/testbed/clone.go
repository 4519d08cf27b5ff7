//go:build linux

package testbed

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"

	"fencepost/scripts/testkit/nodes"
)

// Clone copies the data directory of a node that is down. The clone has ports of its own, which are
// free only inside a namespace. The caller starts and ends it.
func (n *Node) Clone(ctx context.Context) (*nodes.Node, error) {
	clone := &nodes.Node{
		Program: n.Program,
		Dir:     n.Dir + "-clone",
		HTTP:    net.JoinHostPort(n.addr, fmt.Sprint(httpPort+1)),
		Raft:    net.JoinHostPort(n.addr, fmt.Sprint(raftPort+1)),
		Flags:   slices.Clone(n.Flags),
		UID:     n.UID,
	}
	clone.Name = n.Name
	clone.Log = n.Log + "-clone"
	clone.OnCrash = n.OnCrash
	if i := slices.Index(clone.Flags, "--advertise-raft"); i >= 0 {
		clone.Flags[i+1] = clone.Raft
	}
	if err := os.RemoveAll(clone.Dir); err != nil {
		return nil, err
	}
	// Unlike os.CopyFS, cp keeps the files' owner.
	output, err := exec.CommandContext(ctx, "cp", "-a", n.Dir, clone.Dir).CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("copying the data of %s: %w: %s", n.Name, err, output)
	}
	return clone, nil
}
