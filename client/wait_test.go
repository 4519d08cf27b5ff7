package client

import (
	"testing"
	"testing/synctest"
	"time"

	"fencepost/scripts/testkit/bubble"
)

// wait starts an acquisition that stands in the queue.
func waitFor(t *testing.T, c *Client, name string) <-chan *Grant {
	granted := make(chan *Grant, 1)
	go func() {
		g, err := c.Grant(t.Context(), name, TTL(time.Minute), Wait(5*time.Minute))
		if err != nil {
			t.Errorf("the waiter: %v", err)
		}
		granted <- g
	}()
	synctest.Wait()
	return granted
}

// P12: one that waits at a node which hangs goes on at another, within the time
// that a new leader gives it, and otherwise stays.
func TestP12_AWaitOutlivesItsNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster, nodes := newCluster(t)
		holder, _ := connect(t, nodes)
		l := mustAcquire(t, holder, "a", TTL(time.Hour))
		c, net := connect(t, nodes)
		net.set(blackHole, "n1")
		granted := waitFor(t, c, "a")
		sleep(5 * time.Second)
		if _, waiters := cluster.Held(); waiters != 1 {
			t.Fatalf("%d wait after 5 s beside a node that hangs", waiters)
		}
		asked := len(net.requests("/acquire", "n1", "n3"))
		sleep(2 * time.Minute)
		if now := len(net.requests("/acquire", "n1", "n3")); now != asked {
			t.Errorf("it asked others %d times, beside a node that answers", now-asked)
		}
		if err := l.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		if g := <-granted; g == nil || g.Token <= l.Token() {
			t.Errorf("got %+v", g)
		}
	})
}

// P12: a standby waits for hours, in many requests under one key, and stays ahead of those
// who came later.
func TestP12_AWaitWithoutALimitKeepsItsPlace(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster, nodes := newCluster(t)
		holder, _ := connect(t, nodes)
		l := mustAcquire(t, holder, "a", TTL(time.Hour))
		standby := func(wait time.Duration) (<-chan *Lease, *network) {
			c, net := connect(t, nodes)
			got := make(chan *Lease, 1)
			go func() { got <- mustAcquire(t, c, "a", Wait(wait)) }()
			synctest.Wait()
			return got, net
		}
		first, net := standby(Forever)
		second, _ := standby(7 * time.Hour)
		waited := 5 * time.Hour
		if testing.Short() {
			waited = 20 * time.Minute
		}
		sleep(waited)
		if _, waiters := cluster.Held(); waiters != 2 {
			t.Fatalf("%d wait after %s", waiters, waited)
		}
		asked := net.requests("/acquire")
		for _, r := range asked {
			if r.key != asked[0].key || r.node != asked[0].node {
				t.Fatalf("asked as %+v, and before as %+v", r, asked[0])
			}
		}
		if len(asked) < 2 {
			t.Errorf("%d requests", len(asked))
		}
		for _, next := range []<-chan *Lease{first, second} {
			if err := l.Release(t.Context()); err != nil {
				t.Fatal(err)
			}
			l = <-next
		}
	})
}
