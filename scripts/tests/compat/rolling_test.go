//go:build suite

package compat

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// Under load, each version leads the other, and one node goes back to the release. No request
// fails, no write is lost or applied twice, and holder and waiters keep their places.
func TestRollingUpgrade(t *testing.T) {
	forEach(t, recent, func(t *testing.T, v *version) {
		c := startCluster(t, v)
		token := c.fill(v)
		grants := c.queue("writer", v, current, v)
		tickets := c.tickets("writer")
		load := c.startLoad()
		n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		for _, step := range []struct {
			node, leader *nodes.Node
			to           *version
		}{{n1, n3, current}, {n1, n1, v}, {n1, n1, current}, {n2, n1, current}, {n3, n3, current}} {
			c.transfer(step.leader)
			load.awaitProgress()
			c.Terminate(step.node)
			load.awaitProgress()
			c.start(step.to, step.node)
			load.awaitProgress()
			c.cli(v, "renew", "writer", "--token", token)
			c.cli(v, "kv", "put", "plain", "still held", "--token", token, "--guard=held")
			if got := c.tickets("writer"); !slices.Equal(got, tickets) {
				t.Fatalf("with %s at %s, the queue is %v, want %v", step.node.Name, step.to.name, got, tickets)
			}
		}
		for i, granted := range grants {
			c.cli(v, "release", "writer", "--token", token)
			select {
			case next := <-granted:
				mustFail(t, c.client(v.program, "kv", "put", "plain", "late", "--token", token), 1, "stale_token")
				if number(t, next) <= number(t, token) {
					t.Fatalf("waiter %d got token %s after %s", i, next, token)
				}
				token = next
			case <-time.After(patience):
				t.Fatalf("waiter %d does not get the lease", i)
			}
		}
		load.stopAndCheck()
		c.keys()
		c.awaitAll()
	})
}

// queue has one command of each version wait for a lease. Each channel gets a waiter's token.
func (c *cluster) queue(lease string, versions ...*version) (grants []chan string) {
	var running sync.WaitGroup
	c.t.Cleanup(running.Wait)
	for _, v := range versions {
		granted := make(chan string, 1)
		grants = append(grants, granted)
		running.Go(func() {
			out, err := output(c.client(v.program, "acquire", lease, "--ttl=1h", "--wait=1h", "-o", "token"))
			if err != nil && c.t.Context().Err() == nil {
				c.t.Error(err)
			}
			granted <- strings.TrimSpace(out)
		})
		poll.Succeeds(c.t, func() error {
			if n := len(c.tickets(lease)); n != len(grants) {
				return fmt.Errorf("%d wait, want %d", n, len(grants))
			}
			return nil
		})
	}
	return grants
}

func (c *cluster) tickets(lease string) (tickets []uint64) {
	l, err := c.api.GetLease(c.t.Context(), lease)
	must(c.t, err)
	for _, w := range l.Waiters {
		tickets = append(tickets, w.Ticket)
	}
	return tickets
}

// A load is workers that increment counters under leases. Two compete for each counter.
type load struct {
	c            *cluster
	acknowledged [2]atomic.Int64
	stopping     atomic.Bool
	workers      sync.WaitGroup
}

func counterName(i int) string { return "counter/" + strconv.Itoa(i) }

func (c *cluster) startLoad() *load {
	l, ctx := &load{c: c}, c.t.Context()
	c.t.Cleanup(l.workers.Wait)
	for i := range l.acknowledged {
		c.cli(current, "lock", counterName(i), "--ttl=1h", "--", current.program, "kv", "put", counterName(i), "0")
		for range 2 {
			l.workers.Go(func() {
				for !l.stopping.Load() {
					if err := l.increment(ctx, counterName(i)); err != nil {
						if ctx.Err() == nil {
							c.t.Errorf("load: %v", err)
						}
						return
					}
					l.acknowledged[i].Add(1)
				}
			})
		}
	}
	return l
}

func (l *load) increment(ctx context.Context, name string) error {
	api := l.c.api
	g, err := api.Grant(ctx, name, client.TTL(time.Hour), client.Wait(patience))
	if err != nil {
		return err
	}
	k, err := api.Get(ctx, name)
	if err != nil {
		return err
	}
	n, err := strconv.Atoi(string(k.Value))
	if err != nil || k.Token >= g.Token {
		return fmt.Errorf("the holder of token %d reads %+v", g.Token, k)
	}
	if _, err := api.Put(ctx, name, []byte(strconv.Itoa(n+1)), client.Write{Token: g.Token, Guard: client.Held}.If(k.Version)); err != nil {
		return err
	}
	_, err = api.Release(ctx, name, g.Token)
	return err
}

func (l *load) awaitProgress() {
	l.c.t.Helper()
	for i := range l.acknowledged {
		goal := l.acknowledged[i].Load() + 10
		poll.Succeeds(l.c.t, func() error {
			if n := l.acknowledged[i].Load(); n < goal {
				return fmt.Errorf("%s is stuck at %d", counterName(i), n)
			}
			return nil
		})
	}
}

func (l *load) stopAndCheck() {
	l.stopping.Store(true)
	l.workers.Wait()
	for i := range l.acknowledged {
		got, want := l.c.cli(current, "kv", "get", counterName(i)), fmt.Sprint(l.acknowledged[i].Load())
		l.c.t.Logf("%s is %s after %s acknowledged increments", counterName(i), got, want)
		if got != want {
			l.c.t.Fail()
		}
	}
}
