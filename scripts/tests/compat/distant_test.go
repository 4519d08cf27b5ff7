//go:build suite

package compat

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/relay"
)

// With TLS and a round trip of 30 ms, each version leads the other with overlapping appends, and no write fails.
func TestRollingUpgradeOfDistantNodes(t *testing.T) {
	forEach(t, recent, func(t *testing.T, v *version) {
		c := startDistantCluster(t, v)
		written, stop := c.writeSteadily()
		defer stop()
		n1 := c.Nodes[0]
		n2 := c.Nodes[1]
		n3 := c.Nodes[2]
		for _, step := range []struct{ upgrade, leader *nodes.Node }{
			{n1, n1}, // only released followers
			{n2, n3}, // only the leader is released
			{n3, n1},
		} {
			c.Terminate(step.upgrade)
			c.start(current, step.upgrade)
			c.transfer(step.leader)
			before := c.overlapped(step.leader)
			goal := written.Load() + 400
			poll.Eventually(t, "writes go on", func() bool { return written.Load() > goal })
			poll.Eventually(t, "appends overlap", func() bool {
				c.transfer(step.leader) // a busy machine may have caused an election
				return c.overlapped(step.leader) != before
			})
		}
	})
}

// startDistantCluster delays Raft's messages. The jitter lets appends overtake each other.
func startDistantCluster(t *testing.T, v *version) *cluster {
	config := nodes.Config{Program: v.program, TLS: true, Permissions: true, Flags: patientFlags()}
	c := &cluster{t: t, founder: v, TestCluster: nodes.Prepare(t, config)}
	for _, n := range c.Nodes {
		r, err := relay.New("127.0.0.1:0", n.Raft)
		must(t, err)
		t.Cleanup(func() { r.Close() })
		r.SetDelay(15*time.Millisecond, 6*time.Millisecond)
		n.Flags = append(n.Flags, "--advertise-raft", r.Addr())
	}
	var err error
	c.api, err = client.New(c.URLs(), client.WithTLS(c.TLS), client.WithBearerToken(c.Token), client.WithPatience(patience))
	must(t, err)
	t.Cleanup(func() { c.api.Close() })
	c.start(v, c.Nodes...)
	return c
}

// writeSteadily runs writers until stop. Each write names the version of the one before it, so a lost one fails the test.
func (c *cluster) writeSteadily() (written *atomic.Int64, stop func()) {
	grant, err := c.api.Grant(c.t.Context(), "writer", client.TTL(time.Hour))
	must(c.t, err)
	written = new(atomic.Int64)
	value := []byte(strings.Repeat("x", 1024))
	var stopping atomic.Bool
	var writers sync.WaitGroup
	for i := range 16 {
		writers.Go(func() {
			var last uint64
			for !stopping.Load() {
				put, err := c.api.Put(c.t.Context(), fmt.Sprint("key", i), value, client.Write{Token: grant.Token}.If(last))
				if err != nil {
					c.t.Errorf("writer %d: %v", i, err)
					return
				}
				last = put.Version
				written.Add(1)
				time.Sleep(time.Duration(i) * time.Millisecond) // or all would share one entry
			}
		})
	}
	return written, func() {
		stopping.Store(true)
		writers.Wait()
		c.t.Logf("%d writes", written.Load())
	}
}

// overlapped returns the line of a node's metrics that counts its overlapping appends, if it has sent any.
func (c *cluster) overlapped(n *nodes.Node) string {
	var page []byte
	poll.Succeeds(c.t, func() (err error) {
		page, err = n.Get(c.t.Context(), "/metrics")
		return err
	})
	return string(regexp.MustCompile(`(?m)^fencepost_raft_replication_overlapped.*`).Find(page))
}
