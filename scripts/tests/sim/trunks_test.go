package sim

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"fencepost/client"
)

// Nothing is due on a trunk of waits, so only the follower's pings can reveal the hang. The leader sees the follower
// close the trunk only if the way to the leader works.
func TestP12_WaitersKeepTheirPlacesWhenTheirTrunkHangs(t *testing.T) {
	const waiters = 5
	for name, hang := range map[string]func(*trunk){
		"to the leader":   func(tr *trunk) { tr.toLeader.hang() },
		"to the follower": func(tr *trunk) { tr.toFollower.hang() },
		"both ways":       func(tr *trunk) { tr.toLeader.hang(); tr.toFollower.hang() },
	} {
		t.Run(name, func(t *testing.T) {
			inCalmWorld(t, Options{Seed: 1}, func(t *testing.T, w *world, leader *host) {
				holder, waiter := w.connectTo(t, leader), w.connectOnlyTo(t, w.others(leader)[0])
				defer holder.Close()
				defer waiter.Close()
				held, err := holder.Grant(t.Context(), "db", client.TTL(time.Minute))
				if err != nil {
					t.Fatal(err)
				}
				var waiting sync.WaitGroup
				tokens := make([]uint64, waiters)
				for i := range waiters {
					waiting.Go(func() { tokens[i] = takeTurn(t, waiter, fmt.Sprint("waiter ", i)) })
					w.expect(time.Second, "the waiter is queued", func() bool { return len(tickets(t, holder)) == i+1 })
				}
				before, hung := tickets(t, holder), w.trunkWithWaits(waiters)
				if hung == nil {
					t.Fatal("no trunk carries the waits")
				}

				hang(hung)
				began := time.Now()
				w.expect(5*time.Second, "the follower closes the trunk", func() bool { return !slices.Contains(w.trunks.all(), hung) })
				if took := time.Since(began); took < time.Second || took > 2*time.Second {
					t.Errorf("the follower has noticed the hang after %s, want about 1.5s", took)
				}
				w.expect(w.config.WaiterGrace, "all waiters retry on a new trunk", func() bool { return w.trunkWithWaits(waiters) != nil })
				time.Sleep(2 * w.config.WaiterGrace) // a waiter that the leader takes for gone loses its place

				if got := tickets(t, holder); !slices.Equal(got, before) {
					t.Errorf("the queue has the tickets %v, want %v", got, before)
				}
				if _, err := holder.Release(t.Context(), "db", held.Token); err != nil {
					t.Error(err)
				}
				waiting.Wait()
				if !slices.IsSorted(tokens) {
					t.Errorf("in order of arrival, the waiters got the tokens %v, want ascending ones", tokens)
				}
			})
		})
	}
}

// connectOnlyTo returns a client whose connections all lead to one host, as through a load balancer. An ordinary client
// would retry at the leader.
func (w *world) connectOnlyTo(t *testing.T, h *host) *client.Client {
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return w.net.dialer("user")(ctx, network, h.name+":80")
	}
	c, err := client.New([]string{"http://" + h.name + ":80"}, client.WithTransport(&http.Transport{DialContext: dial}))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// takeTurn waits for the lease db, releases it, and returns its token.
func takeTurn(t *testing.T, c *client.Client, holder string) (token uint64) {
	g, err := c.Grant(t.Context(), "db", client.TTL(time.Minute), client.Wait(30*time.Second), client.Holder(holder))
	if err != nil {
		t.Errorf("%s: %v", holder, err)
		return 0
	}
	if _, err := c.Release(t.Context(), "db", g.Token); err != nil {
		t.Errorf("%s: %v", holder, err)
	}
	return g.Token
}

// tickets returns the tickets in the queue of the lease db.
func tickets(t *testing.T, c *client.Client) (all []uint64) {
	l, err := c.GetLease(t.Context(), "db")
	if err != nil {
		t.Fatal(err)
	}
	for _, waiter := range l.Waiters {
		all = append(all, waiter.Ticket)
	}
	return all
}

// trunkWithWaits returns an open trunk that carries n waits, or nil.
func (w *world) trunkWithWaits(n int64) *trunk {
	for _, t := range w.trunks.all() {
		if t.traffic == "waits" && t.unanswered.Load() == n {
			return t
		}
	}
	return nil
}
