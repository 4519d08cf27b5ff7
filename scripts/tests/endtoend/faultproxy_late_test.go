package endtoend

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/testtools"
)

// late makes an attempt through the proxy that is held there; its caller does
// not know what became of it.
func late(t *testing.T, p *faultProxy, suffix string, attempt func() error) *faultproxy.Exchange {
	t.Helper()
	held := p.inject(faultproxy.Reset, suffix)
	if err := attempt(); !errors.Is(err, client.ErrUnknown) {
		t.Fatalf("an attempt that was held: %v, want an unknown outcome", err)
	}
	return held.Landed(t)
}

// Requests arrive when others have gone on. They change nothing for those.
func TestP4_P11_TheRequestComesLate(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	p := newFaultProxy(t, c.Follower())
	once := func() *client.Client { return p.client(c, client.WithoutRetry()) }
	// passed makes B the holder of what A had.
	passed := func(name string, a uint64) uint64 {
		c.API.Release(name, a)
		return c.API.Acquire(name, time.Hour)
	}

	t.Run("release", func(t *testing.T) {
		a := c.API.Acquire("r", time.Hour)
		x := late(t, p, "/release", func() error { _, err := once().Release(t.Context(), "r", a); return err })
		b := passed("r", a)
		left := wantHeld(c, "r", b).Number("expires_in_ms")
		if d := p.deliver(x); d.Status != 200 || d.Body["released"] != false {
			t.Errorf("got %s, want released: false", d)
		}
		if now := wantHeld(c, "r", b).Number("expires_in_ms"); now > left {
			t.Errorf("%d ms were left, now %d", left, now)
		}
		nodes.Expect(t, "a third who does not wait", c.API.Do("POST", "/v1/leases/r/acquire", `{"holder":"c"}`), 409, "lease_held", "")
	})
	t.Run("release, repeated", func(t *testing.T) {
		a := c.API.Acquire("rr", time.Hour)
		held := p.inject(faultproxy.Reset, "/release")
		if released, err := p.client(c).Release(t.Context(), "rr", a); err != nil || !released {
			t.Fatal(released, err)
		}
		b := c.API.Acquire("rr", time.Hour)
		if d := p.deliver(held.Landed(t)); d.Status != 200 || d.Body["released"] != true {
			t.Errorf("got %s, want the outcome of its key", d)
		}
		wantHeld(c, "rr", b)
	})
	t.Run("renew", func(t *testing.T) {
		a := c.API.Acquire("n", time.Hour)
		x := late(t, p, "/renew", func() error { _, err := once().Renew(t.Context(), "n", a, 2*time.Hour); return err })
		b := passed("n", a)
		// A node that has not applied B's acquisition yet says "released".
		if d := p.deliver(x); d.Status != 409 || d.Text("code") != "lease_lost" {
			t.Errorf("late renewal: got %s, want 409 lease_lost", d)
		}
		if left := wantHeld(c, "n", b).Number("expires_in_ms"); left > uint64(time.Hour/time.Millisecond) {
			t.Errorf("B has %d ms, more than it asked for", left)
		}
	})
	t.Run("acquire that was cancelled", func(t *testing.T) {
		for name, wait := range map[string]time.Duration{"c": 0, "cw": time.Minute} {
			x := late(t, p, "/acquire", func() error {
				ctx := client.WithIdempotencyKey(t.Context(), "key-"+name)
				_, err := once().Grant(ctx, name, client.Holder("a"), client.Wait(wait))
				return err
			})
			if cancelled, err := connect(c, c.Nodes[0]).Cancel(t.Context(), name, "key-"+name); err != nil || !cancelled {
				t.Fatal(cancelled, err)
			}
			nodes.Expect(t, "late acquire", p.deliver(x), 409, "cancelled", "")
			if events := story(c, name); len(events) != 0 {
				t.Errorf("%s: it had an effect: %+v", name, events[0])
			}
		}
	})
	t.Run("acquire that was repeated and given back", func(t *testing.T) {
		held := p.inject(faultproxy.Reset, "/acquire")
		g, err := p.client(c).Grant(t.Context(), "g", client.Holder("a"), client.TTL(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		c.API.Release("g", g.Token)
		d := p.deliver(held.Landed(t))
		nodes.Expect(t, "late acquire", d, 409, "lease_lost", "released")
		if d.Number("token") != g.Token {
			t.Errorf("it tells token %d, want %d", d.Number("token"), g.Token)
		}
		onlyEvent(c, "granted", "g")
	})
	t.Run("acquire by a waiter that was repeated and given back", func(t *testing.T) {
		first := c.API.Acquire("gw", time.Hour)
		held := p.inject(faultproxy.Reset, "/acquire")
		got := make(chan uint64, 1)
		cl := p.client(c)
		go func() {
			g, err := cl.Grant(t.Context(), "gw", client.Holder("a"), client.TTL(time.Hour), client.Wait(time.Minute))
			if err != nil {
				t.Error(err)
				got <- 0
				return
			}
			got <- g.Token
		}()
		c.API.AwaitQueue("gw", 1)
		c.API.Release("gw", first)
		token := <-got
		c.API.Release("gw", token)
		nodes.Expect(t, "late acquire", p.deliver(held.Landed(t)), 409, "lease_lost", "released")
		onlyEvent(c, "queued", "gw")
	})
	t.Run("put", func(t *testing.T) {
		a := c.API.Acquire("w", time.Hour)
		x := late(t, p, "/k", func() error {
			_, err := once().Put(t.Context(), "k", []byte("late"), client.Write{Token: a})
			return err
		})
		again := late(t, p, "/k2", func() error {
			_, err := once().Put(t.Context(), "k2", []byte("late"), client.Write{Token: a})
			return err
		})
		b := passed("w", a)
		nodes.Expect(t, "late put, before B has written", p.deliver(again), 412, "stale_token", "not_on_record")
		nodes.Expect(t, "no value", c.API.Do("GET", "/v1/kv/k2", ""), 404, "not_found", "")
		version := c.API.Put("k", b, "b").Number("version")
		d := p.deliver(x)
		nodes.Expect(t, "late put", d, 412, "stale_token", "not_on_record")
		if d.Number("watermark") != b {
			t.Errorf("it tells watermark %d, want %d", d.Number("watermark"), b)
		}
		wantValue(c, "k", "b", version)
	})
	t.Run("put, repeated", func(t *testing.T) {
		a := c.API.Acquire("w2", time.Hour)
		held := p.inject(faultproxy.Reset, "/k3")
		r, err := p.client(c).Put(t.Context(), "k3", []byte("a"), client.Write{Token: a})
		if err != nil {
			t.Fatal(err)
		}
		b := passed("w2", a)
		version := c.API.Put("k3", b, "b").Number("version")
		if d := p.deliver(held.Landed(t)); d.Status != 200 || d.Number("version") != r.Version {
			t.Errorf("got %s, want the outcome of its key: version %d", d, r.Version)
		}
		wantValue(c, "k3", "b", version)
	})
}

// A holder loses its lease and wins it again. What it sent under the old one, and
// what arrives only now, is refused; its new token tells that somebody was there.
func TestP4_OldWritesOfAHolderThatIsBack(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	p := newFaultProxy(t, c.Follower())
	a := c.API.Acquire("job", time.Hour)
	var queued []*faultproxy.Exchange
	for i := range 3 {
		queued = append(queued, late(t, p, "/k", func() error {
			_, err := p.client(c, client.WithoutRetry()).Put(t.Context(), "k", fmt.Append(nil, "old", i), client.Write{Token: a})
			return err
		}))
	}
	c.API.Release("job", a)
	b := c.API.Acquire("job", time.Hour)
	version := c.API.Put("k", b, "b").Number("version")
	c.API.Release("job", b)
	back := c.API.Do("POST", "/v1/leases/job/acquire", `{"holder":"test"}`)
	if back.Status != 200 || back.Number("previous_token") != b {
		t.Fatalf("got %s, want it to tell that token %d was between", back, b)
	}
	for _, x := range queued {
		nodes.Expect(t, "an old write", p.deliver(x), 412, "stale_token", "not_on_record")
	}
	wantValue(c, "k", "b", version)
}
