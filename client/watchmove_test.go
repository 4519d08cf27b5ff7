package client

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/scripts/testkit/bubble"
)

// The conformance suite checks that a watch follows a read (C13). These tests have the other kinds of call.

// watchInBackground runs a watch until the test ends. The channel gets a value for each of its first two connections.
func watchInBackground(t *testing.T, c *Client) (connected <-chan struct{}) {
	connections := make(chan struct{}, 2)
	onConnection := func(connected bool) {
		if connected {
			select {
			case connections <- struct{}{}:
			default:
			}
		}
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for range c.Watch(t.Context(), Watch{Prefix: "quiet/", Connected: onConnection}) {
		}
	}()
	t.Cleanup(func() { <-ended })
	return connections
}

func TestAWatchFollowsARenewalOffASilentNode(t *testing.T) {
	for name, tt := range map[string]struct {
		options []Option
		watches int
	}{
		"with retries":    {watches: 2},
		"without retries": {options: []Option{WithoutRetry()}, watches: 1},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				_, nodes := newCluster(t)
				c, network := connect(t, nodes, tt.options...)
				var open openRequests
				network.set(only("/watch", open.in(says(thenSilent("id: 1\n\n")))))
				<-watchInBackground(t, c)
				lease := must(c.Acquire(t.Context(), "job", TTL(9*time.Second)))
				network.set(blackHole, "n1")

				time.Sleep(6 * time.Second)
				synctest.Wait()
				if err := lease.Err(); err != nil || len(network.requests("/renew", "n1")) == 0 {
					t.Fatalf("no renewal has failed over: %v", err)
				}
				watches := len(network.requests("/watch"))
				if now, _ := open.counts(); watches != tt.watches || now != 1 {
					t.Errorf("got %d watches with %d open, want %d with 1", watches, now, tt.watches)
				}
			})
		})
	}
}

func TestAWatchStaysAtANodeThatWasAskedAfterTheOneThatAnswered(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, network := connect(t, nodes)
		network.set(only("/watch", says(thenSilent("id: 1\n\n"))))
		<-watchInBackground(t, c)
		var refused atomic.Bool
		network.set(func(w http.ResponseWriter, r *http.Request, node http.Handler) {
			if !refused.Swap(true) {
				noLeader(w, r) // so the call goes to n2 first
				return
			}
			blackHole(w, r, node)
		}, "n1")
		network.set(only("/kv/k", slow(7*time.Second)), "n2")
		network.set(blackHole, "n3")

		if _, err := c.Get(t.Context(), "k"); !errors.Is(err, ErrNotFound) || len(network.requests("/kv/k", "n1")) < 2 {
			t.Fatalf("the call has not come back to n1: %v", err)
		}
		time.Sleep(2 * time.Second)
		if got := len(network.requests("/watch")); got != 1 {
			t.Errorf("got %d watches, want 1", got)
		}
	})
}

func TestAWatchFollowsACallOffASilentStream(t *testing.T) {
	rig := newStreamRig(t, (*httptest.Server).Start)
	defer close(rig.proceed)
	var acquired atomic.Bool // until then, the other node sends every call back to the first
	other := newNode(t, func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Method == http.MethodPost:
			acquired.Store(true)
			ok(granted)(w, r)
		case acquired.Load():
			thenSilent("id: 1\n\n")(w, r)
		default:
			noLeader(w, r)
		}
	})
	c := newClient(t, []string{rig.URL, other.URL}, WithAttemptTimeout(time.Second))
	ctx := within(t, time.Minute)
	for onStream := false; !onStream; {
		before := rig.plain.Load()
		if _, err := c.Get(ctx, "none"); !errors.Is(err, ErrNotFound) {
			t.Fatal(err)
		}
		onStream = rig.plain.Load() == before
	}
	connected := watchInBackground(t, c)
	<-connected

	must(c.Grant(ctx, "slow"))
	select {
	case <-connected:
	case <-ctx.Done():
		t.Error("the watch has stayed at the silent node")
	}
}

func TestASlowLoopIsNoSilenceOfTheNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, _ := connect(t, nodes, WithoutRetry())
		lease := must(c.Grant(t.Context(), "job", TTL(time.Hour)))
		const events = 60
		for range events {
			must(c.Put(t.Context(), "k", nil, Write{Token: lease.Token}))
		}
		got := 0
		for _, err := range c.Watch(t.Context(), Watch{Prefix: "k", From: 1}) {
			if err != nil {
				t.Fatalf("after %d events: %v", got, err)
			}
			if got++; got == events {
				break
			}
			time.Sleep(maxWatchSilence / 10)
		}
	})
}
