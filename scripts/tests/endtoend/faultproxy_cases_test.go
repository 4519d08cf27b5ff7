package endtoend

import (
	"strconv"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// A waiter does not hear its grant, and gets it from another node. The cluster must not
// take it for a waiter that has gone.
func TestP11_TheGrantOfAWaiterIsDropped(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	p := newFaultProxy(t, c.Follower())

	first := c.API.Acquire("queued", time.Hour)
	dropped := p.inject(faultproxy.After(faultproxy.Reset), "/acquire")
	got, failed := make(chan *client.Grant, 1), make(chan error, 1)
	cl := p.client(c)
	go func() {
		g, err := cl.Grant(t.Context(), "queued", client.Holder("b"), client.TTL(time.Hour), client.Wait(time.Minute))
		failed <- err
		got <- g
	}()
	c.API.AwaitQueue("queued", 1)
	freed := c.API.Release("queued", first)
	missed := proxiedAnswer(dropped.Applied(t))
	if err := <-failed; err != nil {
		t.Fatal(err)
	}
	g := <-got
	if g.Token != missed.Number("token") || strconv.FormatUint(g.Token, 10) != freed.Header.Get("Fencepost-Index") {
		t.Fatalf("token %d, dropped was %s, the release was entry %s", g.Token, missed, freed.Header.Get("Fencepost-Index"))
	}
	onlyEvent(c, "queued", "queued")
	// Longer than a waiter whose client has gone is waited for: by their clock.
	c.API.Acquire("clock", 3*time.Second)
	poll.Eventually(t, "three seconds have passed", func() bool { return c.Leader().Do("GET", "/v1/leases/clock", "").Body["held"] == false })
	wantHeld(c, "queued", g.Token)
}

// The node gets a request twice at once. It has one effect, and both are told it.
func TestP11_TheRequestIsDuplicated(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	p := newFaultProxy(t, c.Follower())
	patient := client.WithAttemptTimeout(time.Minute) // an attempt that times out would cancel both requests
	twins := func(f *faultproxy.Fault, field string, want uint64) {
		t.Helper()
		for _, a := range p.twins(f) {
			if a.Number(field) != want {
				t.Errorf("one of the two was told %s, want %s %d", a, field, want)
			}
		}
	}
	first := c.API.Acquire("queued", time.Hour)

	acquire := p.inject(faultproxy.Duplicate, "/acquire")
	g, err := p.client(c, patient).Grant(t.Context(), "free", client.Holder("a"), client.TTL(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	twins(acquire, "token", g.Token)
	if e := onlyEvent(c, "granted", "free"); e.Index != g.Token {
		t.Errorf("token %d, granted by entry %d", g.Token, e.Index)
	}

	renew := p.inject(faultproxy.Duplicate, "/renew")
	if _, err := p.client(c, patient).Renew(t.Context(), "free", g.Token, 0); err != nil {
		t.Fatal(err)
	}
	twins(renew, "token", g.Token)
	wantHeld(c, "free", g.Token)

	put := p.inject(faultproxy.Duplicate, "/k")
	r, err := p.client(c, patient).Put(t.Context(), "k", []byte("v"), client.Write{Token: g.Token})
	if err != nil {
		t.Fatal(err)
	}
	twins(put, "version", r.Version)
	wantValue(c, "k", "v", r.Version)
	onlyEvent(c, "put", "k")

	wait := p.inject(faultproxy.Duplicate, "/acquire")
	waiter := p.client(c, patient)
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
	c.API.AwaitQueue("queued", 1)
	release := p.inject(faultproxy.Duplicate, "/release")
	if released, err := p.client(c, patient).Release(t.Context(), "queued", first); err != nil || !released {
		t.Fatal(released, err)
	}
	second := <-got
	twins(wait, "token", second)
	for _, a := range p.twins(release) {
		if a.Body["released"] != true {
			t.Errorf("one of the two releases was told %s", a)
		}
	}
	onlyEvent(c, "queued", "queued")
	onlyEvent(c, "released", "queued")
	wantHeld(c, "queued", second)
}
