package client

import (
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client/internal/call"
	"fencepost/scripts/testkit/bubble"
)

// A proxy sees no request that is silent for long, and the cluster never sees the waiter disconnected.
func TestP12_AWaitIsRenewedWithoutAGap(t *testing.T) {
	for _, wait := range []time.Duration{call.PollTime, call.PollTime + time.Millisecond, 47 * time.Second, 10 * time.Minute} {
		t.Run(wait.String(), func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				_, nodes := newCluster(t)
				holder, _ := connect(t, nodes)
				mustAcquire(t, holder, "a", TTL(time.Hour))
				c, net := connect(t, nodes)
				began := time.Now()
				var open atomic.Int32
				net.set(only("/acquire", func(w http.ResponseWriter, r *http.Request, node http.Handler) {
					came := time.Now()
					if open.Add(1) == 1 && came.After(began) {
						t.Errorf("no request was open after %s", came.Sub(began))
					}
					defer open.Add(-1)
					node.ServeHTTP(w, r)
					if silent := time.Since(came); silent > 26*time.Second {
						t.Errorf("a request was silent for %s", silent)
					}
				}))
				_, err := c.Grant(t.Context(), "a", Wait(wait))
				if took := time.Since(began); !errors.Is(err, ErrHeld) || took < wait || took > wait+time.Second {
					t.Errorf("after %s: %v", took, err)
				}
			})
		})
	}
}

// Whenever the grant comes, and however late its answer, the waiter gets that one lease, and stops in time.
func TestP7_AGrantWhileTheWaitIsRenewed(t *testing.T) {
	const resent = call.PollTime - call.PollOverlap
	for _, at := range []time.Duration{resent - time.Second, resent, resent + time.Second, call.PollTime - time.Second, call.PollTime} {
		for _, delay := range []time.Duration{0, 1500 * time.Millisecond} {
			t.Run(fmt.Sprint(at, "+", delay), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					cluster, nodes := newCluster(t)
					holder, _ := connect(t, nodes)
					l := mustAcquire(t, holder, "a", TTL(time.Hour))
					c, net := connect(t, nodes)
					net.set(only("/acquire", slow(delay)))
					granted := waitFor(t, c, "a")
					sleep(at)
					if err := l.Release(t.Context()); err != nil {
						t.Fatal(err)
					}
					end := time.Now().Add(time.Minute)
					g := <-granted
					if g == nil || g.Until.After(end) || g.Until.Before(end.Add(-time.Second)) {
						t.Fatalf("got %+v, want a lease until %s", g, end)
					}
					sleep(30 * time.Second)
					now, err := holder.GetLease(t.Context(), "a")
					if _, waiters := cluster.Held(); err != nil || !now.Held || now.Token != g.Token || waiters != 0 {
						t.Errorf("the waiter has token %d; the cluster has %+v, %v, and %d waiters", g.Token, now, err, waiters)
					}
				})
			})
		}
	}
}

// A client at its limit of open requests has no room for the overlap.
func TestP12_AWaitOutlivesALimitOnOpenRequests(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		holder, _ := connect(t, nodes)
		l := mustAcquire(t, holder, "a", TTL(time.Hour))
		c, net := connect(t, nodes)
		var open, turnedAway atomic.Int32
		net.set(only("/acquire", func(w http.ResponseWriter, r *http.Request, node http.Handler) {
			defer open.Add(-1)
			if open.Add(1) > 1 {
				turnedAway.Add(1)
				refuse(429, `{"status":429,"code":"overloaded"}`)(w, r)
				return
			}
			node.ServeHTTP(w, r)
			time.Sleep(100 * time.Millisecond) // until the node notices that the client has gone
		}))
		granted := waitFor(t, c, "a")
		sleep(2 * time.Minute)
		if err := l.Release(t.Context()); err != nil {
			t.Fatal(err)
		}
		asked := net.requests("/acquire")
		if g := <-granted; g == nil || turnedAway.Load() == 0 || asked[0].key != asked[len(asked)-1].key {
			t.Errorf("got %+v after %d refusals", g, turnedAway.Load())
		}
	})
}
