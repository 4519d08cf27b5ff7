//go:build linux

package testbed

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/relay"
)

// AddDistance delays Raft's messages, unless the round trip is zero or a fault has relays of its own.
// The jitter lets appends overtake each other. Call it before Start.
func (c *Cluster) AddDistance(roundTrip time.Duration) (err error) {
	for _, n := range c.Nodes {
		if roundTrip == 0 || slices.Contains(n.Flags, "--advertise-raft") {
			continue
		}
		n.relay, err = n.NewRelay()
		if err != nil {
			return err
		}
		c.Distance = roundTrip
		n.relay.SetDelay(roundTrip/2, roundTrip/5)
		n.Flags = append(n.Flags, "--advertise-raft", n.relay.Addr())
	}
	return nil
}

// NewRelay starts a relay to the node's Raft port. It has the node's own address, which the node's certificate names.
func (n *Node) NewRelay() (*relay.Relay, error) { return relay.New(n.addr+":0", n.Raft) }

func (n *Node) advertisedRaft() string {
	if n.relay == nil {
		return n.Raft
	}
	return n.relay.Addr()
}

func (c *Cluster) closeRelays() (err error) {
	for _, n := range c.Nodes {
		if n.relay != nil {
			err = errors.Join(err, n.relay.Close())
		}
	}
	return err
}

var overlapsMetric = regexp.MustCompile(`(?m)^fencepost_raft_replication_overlapped.*`)

// AwaitOverlaps waits until a node has sent another overlapping append, if the nodes are distant.
func (c *Cluster) AwaitOverlaps(ctx context.Context) error {
	if c.Nodes[0].relay == nil {
		return nil
	}
	counts := map[*Node]string{}
	hasSentMore := func(n *Node) bool {
		page, _ := n.Get(ctx, "/metrics") // a node that doesn't answer is no evidence
		before := counts[n]
		counts[n] = string(overlapsMetric.Find(page))
		return before != "" && counts[n] != "" && counts[n] != before
	}
	if err := poll.Until(ctx, 2*time.Minute, func() bool { return slices.ContainsFunc(c.Nodes, hasSentMore) }); err != nil {
		return fmt.Errorf("waiting for overlapping appends: %w", err)
	}
	return nil
}
