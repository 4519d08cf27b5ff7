package main

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
)

// holds checks that the lease is held with this token, by a linearizable read.
func (c *processes) holds(name string, token uint64) answer {
	c.t.Helper()
	a := c.mustDo("GET", "/v1/leases/"+name, "")
	if a.body["held"] != true || a.number("token") != token {
		c.t.Fatalf("%s: %s, want it held with token %d", name, a, token)
	}
	return a
}

func (c *processes) holdsValue(key, value string, version uint64) {
	c.t.Helper()
	if a := c.mustDo("GET", "/v1/kv/"+key, ""); string(a.raw) != value || a.header.Get("ETag") != strconv.Quote(fmt.Sprint(version)) {
		c.t.Fatalf("%s: %s, ETag %s; want %q in version %d", key, a, a.header.Get("ETag"), value, version)
	}
}

// A waiter does not hear its grant, and gets it from another node. The cluster must not
// take it for a waiter that has gone.
func TestP11_TheGrantOfAWaiterIsDropped(t *testing.T) {
	t.Parallel()
	c := startStable(t)
	p := newFaultProxy(t, c.follower())

	first := c.mustAcquire("queued", time.Hour)
	dropped := p.inject(faultproxy.After(faultproxy.Reset), "/acquire")
	got, failed := make(chan *client.Grant, 1), make(chan error, 1)
	cl := p.client(c)
	go func() {
		g, err := cl.Grant(t.Context(), "queued", client.Holder("b"), client.TTL(time.Hour), client.Wait(time.Minute))
		failed <- err
		got <- g
	}()
	c.untilQueued("queued", 1)
	freed := c.release("queued", first)
	missed := proxiedAnswer(dropped.Applied(t))
	if err := <-failed; err != nil {
		t.Fatal(err)
	}
	g := <-got
	if g.Token != missed.number("token") || strconv.FormatUint(g.Token, 10) != freed.header.Get("Fencepost-Index") {
		t.Fatalf("token %d, dropped was %s, the release was entry %s", g.Token, missed, freed.header.Get("Fencepost-Index"))
	}
	c.once("queued", "queued")
	// Longer than a waiter whose client has gone is waited for: by their clock.
	c.mustAcquire("clock", 3*time.Second)
	poll.Eventually(t, "three seconds have passed", func() bool { return c.get(c.leader(), "/v1/leases/clock").body["held"] == false })
	c.holds("queued", g.Token)
}

// The node gets a request twice at once. It has one effect, and both are told it.
func TestP11_TheRequestIsDuplicated(t *testing.T) {
	t.Parallel()
	c := startStable(t)
	p := newFaultProxy(t, c.follower())
	twins := func(f *faultproxy.Fault, field string, want uint64) {
		t.Helper()
		for _, a := range p.twins(f) {
			if a.number(field) != want {
				t.Errorf("one of the two was told %s, want %s %d", a, field, want)
			}
		}
	}
	first := c.mustAcquire("queued", time.Hour)

	acquire := p.inject(faultproxy.Duplicate, "/acquire")
	g, err := p.client(c).Grant(t.Context(), "free", client.Holder("a"), client.TTL(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	twins(acquire, "token", g.Token)
	if e := c.once("granted", "free"); e.Index != g.Token {
		t.Errorf("token %d, granted by entry %d", g.Token, e.Index)
	}

	renew := p.inject(faultproxy.Duplicate, "/renew")
	if _, err := p.client(c).Renew(t.Context(), "free", g.Token, 0); err != nil {
		t.Fatal(err)
	}
	twins(renew, "token", g.Token)
	c.holds("free", g.Token)

	put := p.inject(faultproxy.Duplicate, "/k")
	r, err := p.client(c).Put(t.Context(), "k", []byte("v"), client.Write{Token: g.Token})
	if err != nil {
		t.Fatal(err)
	}
	twins(put, "version", r.Version)
	c.holdsValue("k", "v", r.Version)
	c.once("put", "k")

	wait := p.inject(faultproxy.Duplicate, "/acquire")
	waiter := p.client(c)
	got := make(chan uint64, 1)
	go func() {
		g, err := waiter.Grant(t.Context(), "queued", client.Holder("b"), client.TTL(time.Hour), client.Wait(time.Minute))
		if err != nil {
			t.Error(err)
			got <- 0
			return
		}
		got <- g.Token
	}()
	c.untilQueued("queued", 1)
	release := p.inject(faultproxy.Duplicate, "/release")
	if released, err := p.client(c).Release(t.Context(), "queued", first); err != nil || !released {
		t.Fatal(released, err)
	}
	second := <-got
	twins(wait, "token", second)
	for _, a := range p.twins(release) {
		if a.body["released"] != true {
			t.Errorf("one of the two releases was told %s", a)
		}
	}
	c.once("queued", "queued")
	c.once("released", "queued")
	c.holds("queued", second)
}
