//go:build linux

package testbed

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"sync"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/relay"
)

const (
	readyBound = 30 * time.Second
	StopBound  = 15 * time.Second
)

// A Node is one server process, which one attack at a time may claim. The fields of its
// nodes.Node may be changed before the cluster starts, or by its attacker while it is down.
type Node struct {
	*nodes.Node
	Spared bool // kill-leader, kill-nodes and rolling-restart leave it running

	relay *relay.Relay // before its Raft port; nil: none
	addr  string       // its own, in the namespace; also what its packets come from

	claimed sync.Mutex // by whoever attacks it
	faults  *Timeline
	healthy func() // ends the impairment of the present claim
}

// Claim takes the node for an attack; false: another has it. Until it is released, the node
// is no part of a healthy majority.
func (n *Node) Claim() bool {
	if !n.claimed.TryLock() {
		return false
	}
	n.healthy = n.faults.ImpairNodes(n)
	return true
}

func (n *Node) Release() {
	n.healthy()
	n.claimed.Unlock()
}

// EnsureRunning starts the node if it is down, and waits until it is ready. If the process exits
// instead, it is started again, so that the run can go on. Cluster.Crashes reports that exit.
func (n *Node) EnsureRunning(ctx context.Context) (err error) {
	for range 3 {
		if !n.Running() {
			if err := n.Start(); err != nil {
				return err
			}
		}
		if err = n.Ready(ctx); err == nil || n.Running() {
			break
		}
	}
	return err
}

// Ready waits until the node says that it is.
func (n *Node) Ready(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readyBound)
	defer cancel()
	return n.WaitReady(ctx)
}

var highWater = regexp.MustCompile(`VmHWM:\s+(\d+) kB`)

// PeakMemory is in KiB; 0: not known.
func PeakMemory(n *Node) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
	if err != nil {
		return 0
	}
	found := highWater.FindSubmatch(status)
	if found == nil {
		return 0
	}
	kib, _ := strconv.Atoi(string(found[1]))
	return kib
}
