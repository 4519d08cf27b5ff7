//go:build suite

package edges

import (
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// portsTo returns the local ports of all connections to a node's API, as a set for nft.
func (n *privateNetwork) portsTo(node *nodes.Node) string {
	var ports []string
	for line := range strings.Lines(n.Run("ss", "-Htn", "state", "established", "dst", node.HTTP)) {
		_, port, _ := strings.Cut(strings.Fields(line)[2], ":")
		ports = append(ports, port)
	}
	return "{ " + strings.Join(ports, ", ") + " }"
}

func TestP12_BothNodesNoticeATrunkThatLosesAllPackets(t *testing.T) {
	t.Parallel()
	net := enterNetwork(t)
	if net == nil {
		return
	}
	c := net.cluster(3, append(nodes.StableFlags(), "--waiter-grace", "100ms")...)
	leader := c.Leader()
	followers := c.Followers()
	cutOff, frozen := followers[0], followers[1]
	const waiters = 20
	queued := func(n *nodes.Node) uint64 { return leader.Do("GET", "/v1/leases/"+n.Name, "").Number("queue_length") }
	// waitAt has clients wait at a node, for a lease with its name.
	waitAt := func(n *nodes.Node) <-chan nodes.Reply {
		c.API.Acquire(n.Name, time.Hour)
		answers := make(chan nodes.Reply, waiters)
		for range waiters {
			go func() {
				answers <- n.DoContext(t.Context(), "POST", "/v1/leases/"+n.Name+"/acquire", `{"holder":"w","wait_ms":300000}`)
			}()
		}
		c.API.AwaitQueue(n.Name, waiters)
		return answers
	}

	answers := waitAt(cutOff)
	ports := net.portsTo(leader)
	there, back := net.Filter("tcp sport "+ports, "drop"), net.Filter("tcp dport "+ports, "drop")
	began := time.Now()
	for range waiters {
		nodes.Expect(t, "a waiter", <-answers, 504, "outcome_unknown", "")
	}
	poll.Eventually(t, "the leader gives the waiters up", func() bool { return queued(cutOff) == 0 })
	if took := time.Since(began); took > time.Minute || there.Packets() == 0 || back.Packets() == 0 {
		t.Errorf("that took %s, and %d and %d packets were dropped", took, there.Packets(), back.Packets())
	}

	t.Log("a follower that is only frozen keeps its waiters")
	waitAt(frozen)
	c.Pause(frozen)
	defer c.Resume(frozen)
	time.Sleep(6 * time.Second)
	if got := queued(frozen); got != waiters {
		t.Errorf("%d waiters are left", got)
	}
}
