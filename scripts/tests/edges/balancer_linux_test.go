//go:build suite

package edges

import (
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/poll"
)

// The balancer has no health check, so a third of the new connections lead to the cut-off node again.
func TestEdgeProxyHoldersBehindATCPBalancerOutlastACutOffNode(t *testing.T) {
	network := enterWithHAProxy(t)
	if network == nil {
		return
	}
	c := network.cluster(3)
	victim := c.Follower()
	victim.Program = markPackets(network, c.Program)
	c.Kill(victim)
	c.Launch(victim)
	c.AwaitReady(victim)
	config := "listen nodes\n  bind 127.0.0.1:80\n  mode tcp\n  timeout connect 1s\n  timeout client 2m\n  timeout server 2m\n"
	for _, n := range c.Nodes {
		config += fmt.Sprintf("  server %s %s\n", n.Name, n.HTTP)
	}
	startHAProxy(t, config)

	var refusals atomic.Int32
	hooks := client.Hooks{RenewFailed: func(_ *client.Lease, err error) {
		if strings.Contains(err.Error(), "no_leader") {
			refusals.Add(1)
		}
	}}
	var leases []*client.Lease
	for i := range 12 {
		holder := newClient(t, "http://127.0.0.1", client.WithHooks(hooks), client.WithTransportWrapper(onlyTheBalancer))
		lease, err := holder.Acquire(t.Context(), fmt.Sprint("job", i))
		if err != nil {
			t.Fatal(err)
		}
		leases = append(leases, lease)
		time.Sleep(250 * time.Millisecond) // so that the cut meets each part of the time between two renewals
	}

	for _, n := range c.Nodes {
		_, raftPort, _ := net.SplitHostPort(n.Raft)
		if n == victim {
			network.Filter("tcp dport "+raftPort, "drop")
		} else {
			network.Filter(markedPackets+" tcp dport { "+raftPort+", "+apiPort+" }", "drop")
		}
	}
	cut := time.Now()
	for _, lease := range leases {
		poll.Eventually(t, "the lease is renewed well after the cut", func() bool {
			if lease.Context().Err() != nil {
				t.Fatalf("%s was lost", lease.Name())
			}
			return lease.Deadline().After(cut.Add(lease.TTL()))
		})
	}
	if refusals.Load() == 0 {
		t.Error("the cut-off node has refused no renewal")
	}
}

// onlyTheBalancer keeps a client from the members' own addresses.
func onlyTheBalancer(next http.RoundTripper) http.RoundTripper { return balancerOnly{next} }

type balancerOnly struct{ next http.RoundTripper }

func (b balancerOnly) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Host != "127.0.0.1" {
		return nil, fmt.Errorf("no route to %s", r.URL.Host)
	}
	return b.next.RoundTrip(r)
}
