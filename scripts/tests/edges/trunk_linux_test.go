//go:build suite

package edges

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// recordTrunkPorts has the packet filter record the follower's port of each trunk of waits that is opened from now on.
// It returns the name of the nftables set that has those ports.
func (n *privateNetwork) recordTrunkPorts() string {
	n.Run("nft", "add set inet edgenet trunks { type inet_service; flags dynamic; }")
	// The request that opens such a trunk begins with these two parts. @ih selects bits of a packet's payload.
	const skipped, compared = "GET /v1/cluster/", "trunks/waits"
	opensTrunk := fmt.Sprintf("@ih,%d,%d 0x%x", 8*len(skipped), 8*len(compared), compared)
	n.Filter(opensTrunk+" add @trunks { tcp sport }", "accept")
	return "@trunks"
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

	// Only the trunk may lose packets. If a follower's probes were lost, too, it would take a detour, and each change of
	// its route would end its waits. A connection to another address can have the trunk's port.
	ports := net.recordTrunkPorts()
	answers := waitAt(cutOff)
	host := strings.TrimSuffix(leader.HTTP, ":"+apiPort)
	there := net.Filter("ip daddr "+host+" tcp sport "+ports, "drop")
	back := net.Filter("ip saddr "+host+" tcp dport "+ports, "drop")
	began := time.Now()
	for range waiters {
		nodes.Expect(t, "a waiter", <-answers, 504, "outcome_unknown", "")
	}
	poll.Eventually(t, "the leader gives the waiters up", func() bool { return queued(cutOff) == 0 })
	if took := time.Since(began); took > time.Minute {
		t.Errorf("that took %s", took)
	}
	there.Remove()
	back.Remove()

	t.Log("a follower that is only frozen keeps its waiters")
	waitAt(frozen)
	c.Pause(frozen)
	defer c.Resume(frozen)
	time.Sleep(6 * time.Second)
	if got := queued(frozen); got != waiters {
		t.Errorf("%d waiters are left", got)
	}
}
