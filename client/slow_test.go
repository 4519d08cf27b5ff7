package client

import (
	"errors"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"fencepost/scripts/testkit/bubble"
)

// late delays the request, which is lost if the client gives up meanwhile.
func late(d time.Duration) fault {
	return func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		select {
		case <-time.After(d):
			node.ServeHTTP(w, r)
		case <-r.Context().Done():
		}
	}
}

// openRequests counts the requests that are inside a fault.
type openRequests struct {
	mu        sync.Mutex // guards the counts
	now, most int
}

func (o *openRequests) add(n int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.now += n
	o.most = max(o.most, o.now)
}

func (o *openRequests) counts() (now, most int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.now, o.most
}

func (o *openRequests) in(f fault) fault {
	return func(w http.ResponseWriter, r *http.Request, node http.Handler) {
		o.add(1)
		defer o.add(-1)
		f(w, r, node)
	}
}

func TestSlowRenewalsKeepTheLease(t *testing.T) {
	for _, test := range []struct{ ttl, delay time.Duration }{
		{10 * time.Second, 2200 * time.Millisecond},
		{10 * time.Second, 5500 * time.Millisecond},
		{time.Second, 500 * time.Millisecond},
		{time.Minute, 25 * time.Second},
	} {
		for name, f := range map[string]fault{"answers": slow(test.delay), "requests": late(test.delay)} {
			t.Run(fmt.Sprintf("TTL %s, %s take %s", test.ttl, name, test.delay), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					_, nodes := newCluster(t)
					c, net := connect(t, nodes)
					leases := []*Lease{mustAcquire(t, c, "a", TTL(test.ttl)), mustAcquire(t, c, "b", TTL(test.ttl))}
					net.set(only("/v1/renew", f))
					for range 100 {
						sleep(test.ttl / 20)
						for _, l := range leases {
							mustHold(t, l)
							// No answer is younger than the delay.
							if left, most := time.Until(l.Deadline()), test.ttl*9/10-test.delay; left > most && len(net.requests("/v1/renew")) > 20 {
								t.Fatalf("%s left, want at most %s: the TTL counts from the sending", left, most)
							}
						}
					}
				})
			})
		}
	}
}

// The first attempt is answered while the second is open, so the lease is not about to end.
func TestSlowRenewalCountsFromItsSending(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		start := time.Now()
		l := mustAcquire(t, c, "a", TTL(12*time.Second))
		net.set(only("/v1/renew", blackHole))
		net.set(only("/v1/renew", slow(3*time.Second)), "n1")
		sleep(7 * time.Second)
		if got, want := l.Deadline().Sub(start), (4000+12000-1200)*time.Millisecond; got != want {
			t.Errorf("the deadline is %s after the start, want %s", got, want)
		}
	})
}

func TestOpenRenewalsAreBoundedAndEndWhenUseless(t *testing.T) {
	for name, end := range map[string]func(*Client, *network, *Lease){
		"released": func(_ *Client, _ *network, l *Lease) { l.Release(l.Context()) },
		"lost":     func(_ *Client, _ *network, l *Lease) { <-l.Lost() },
		"closed":   func(c *Client, _ *network, _ *Lease) { c.Close() },
		"renewed":  func(_ *Client, net *network, _ *Lease) { net.set(nil); sleep(2*DefaultAttemptTimeout + time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				_, nodes := newCluster(t)
				c, net := connect(t, nodes)
				l := mustAcquire(t, c, "a", TTL(5*time.Minute))
				var open openRequests
				net.set(only("/v1/renew", open.in(blackHole)))
				sleep(4 * time.Minute)
				end(c, net, l)
				sleep(0)
				if now, most := open.counts(); now != 0 || most < 2 || most > 16 {
					t.Errorf("%d renewals are open, and at most %d were; want none, and 2 to 16", now, most)
				}
			})
		})
	}
}

// One lease of a batch is released. The slow answer still renews the other one.
func TestSlowBatchOutlivesOneOfItsLeases(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		a := mustAcquire(t, c, "a", TTL(12*time.Second))
		b := mustAcquire(t, c, "b", TTL(12*time.Second))
		net.set(only("/v1/renew", blackHole))
		net.set(only("/v1/renew", late(5*time.Second)), "n1")
		sleep(7 * time.Second)
		if err := a.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		sleep(5 * time.Second)
		mustHold(t, b)
		if err := a.Err(); err != ErrReleased {
			t.Errorf("after the late refusal: got %v, want ErrReleased", err)
		}
	})
}

// Every request is slower than an attempt's timeout.
func TestSlowCallsSucceed(t *testing.T) {
	const delay = 2200 * time.Millisecond
	for name, f := range map[string]fault{"answers": slow(delay), "requests": late(delay)} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				cluster, nodes := newCluster(t)
				c, net := connect(t, nodes)
				net.set(f)
				timed := func(what string, want error, call func() error) {
					t.Helper()
					began := time.Now()
					if err := call(); !errors.Is(err, want) || time.Since(began) != delay {
						t.Fatalf("%s: got %v after %s, want %v after %s", what, err, time.Since(began), want, delay)
					}
				}
				l := mustAcquire(t, c, "a", TTL(10*time.Second))
				create := l.Guard(Held)
				create.IfVersion = new(uint64)
				put := func() error { _, err := c.Put(t.Context(), "k", []byte("v"), create); return err }
				timed("create", nil, put)
				timed("create again", ErrMismatch, put)
				timed("get", nil, func() error { _, err := c.Get(t.Context(), "k"); return err })
				timed("get a missing key", ErrNotFound, func() error { _, err := c.Get(t.Context(), "none"); return err })
				timed("renew", nil, func() error {
					_, _, err := c.RenewMany(t.Context(), []Renewal{{Name: "a", Token: l.Token()}})
					return err
				})
				timed("release", nil, func() error { return l.Release(l.Context()) })
				if held, _ := cluster.Held(); held != 0 {
					t.Error("the lease is still held")
				}
			})
		})
	}
}

// The probes of the waiter's node are slow, too.
func TestSlowWaiterGetsTheLease(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		holder, _ := connect(t, nodes)
		first := mustAcquire(t, holder, "a")
		time.AfterFunc(time.Minute, func() { first.Release(t.Context()) })
		c, net := connect(t, nodes)
		net.set(late(3500 * time.Millisecond))
		mustHold(t, mustAcquire(t, c, "a", TTL(30*time.Second), Wait(2*time.Minute)))
	})
}

func TestOpenAttemptsOfACallAreBoundedAndEndWithIt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		var open openRequests
		net.set(only("/k", open.in(blackHole)))
		if _, err := c.Put(t.Context(), "k", nil, Write{Open: true}); !errors.Is(err, ErrUnknown) {
			t.Errorf("got %v, want ErrUnknown", err)
		}
		sleep(0)
		if now, most := open.counts(); now != 0 || most != 4 {
			t.Errorf("%d attempts are open, and at most %d were; want 0 and 4", now, most)
		}
	})
}

// A node may cancel the grant of an acquire whose repeat is abandoned, so no repeat may be open when a grant is taken.
func TestAttemptsOfAnAcquireDoNotOverlap(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		var open openRequests
		net.set(only("/acquire", open.in(slow(5*time.Second))))
		mustHold(t, mustAcquire(t, c, "a", TTL(time.Minute)))
		if _, most := open.counts(); most != 1 {
			t.Errorf("%d attempts were open at once, want 1", most)
		}
	})
}

// A Kubernetes election counts the TTL from when Renew returns, less the attempt timeout.
func TestRenewTakesNoOverdueAnswer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		g, err := c.Grant(t.Context(), "a", TTL(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		net.set(slow(3*time.Second), "n1")
		net.set(slow(1500*time.Millisecond), "n2", "n3")
		r, err := c.Renew(t.Context(), "a", g.Token, 0)
		if err != nil {
			t.Fatal(err)
		}
		if age := time.Minute - time.Until(r.Until); age > DefaultAttemptTimeout {
			t.Errorf("the answer is to an attempt of %s ago", age)
		}
	})
}
