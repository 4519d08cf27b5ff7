package client

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"

	"fencepost/scripts/testkit/bubble"
)

// connectToOne is a client that is told of one node only, n2; n1 leads.
func connectToOne(t *testing.T, opts ...Option) (*Client, *network) {
	t.Helper()
	_, nodes := newCluster(t)
	n := &network{t: t, nodes: nodes, faults: make(map[string]fault)}
	return newClient(t, []string{"http://n2"}, append([]Option{WithTransport(n)}, opts...)...), n
}

// The only node that was configured hangs, and the two others are healthy: leases are
// kept, and calls answered.
func TestP7_TheOtherMembersAreUsed(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, net := connectToOne(t)
		l := mustAcquire(t, c, "a")
		sleep(time.Second)
		net.set(blackHole, "n2")
		sleep(5 * ttl)
		if err := l.Err(); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Put(t.Context(), "k", nil, l.Guard(Held)); err != nil {
			t.Fatal(err)
		}
	})
}

// Members that can't be reached at the addresses that the cluster tells, or where
// another cluster answers, get no request, and hold up none.
func TestP7_WrongAddressesDoNoHarm(t *testing.T) {
	another := says(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Fencepost-Cluster", "another")
		w.Write([]byte("ok\n"))
	})
	for name, f := range map[string]fault{"silent": blackHole, "refused": reset, "another cluster": another} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				c, net := connectToOne(t)
				net.set(f, "n1", "n3")
				began := time.Now()
				l := mustAcquire(t, c, "a")
				if took := time.Since(began); took != 0 {
					t.Errorf("the first call took %s", took)
				}
				for range 3 {
					sleep(5 * ttl)
					net.set(reset, "n2")
					time.AfterFunc(50*time.Millisecond, func() { net.set(nil, "n2") })
					began = time.Now()
					if _, err := c.Put(t.Context(), "k", nil, l.Guard(Held)); err != nil {
						t.Fatal(err)
					}
					if took := time.Since(began); took > time.Second {
						t.Errorf("a short fault cost a call %s", took)
					}
				}
				for _, s := range net.requests("", "n1", "n3") {
					if s.path != "/livez" {
						t.Errorf("%s %s went to %s", s.method, s.path, s.node)
					}
				}
			})
		})
	}
}

// A program that makes one call and ends asks for nothing else, and ends at once.
func TestOneCallAsksForNoMembers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		c, net := connectToOne(t)
		if _, err := c.GetLease(context.Background(), "a"); !errors.Is(err, ErrNotFound) {
			t.Fatal(err)
		}
		began := time.Now()
		c.Close()
		if n := len(net.requests("")); n != 1 || time.Since(began) != 0 {
			t.Errorf("%d requests, closed after %s", n, time.Since(began))
		}
	})
}

// Each call of a program may have a deadline that is shorter than an attempt.
func TestShortDeadlinesDoNotKeepTheClientAtASilentNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		net.set(blackHole, "n1")
		var err error
		for range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), DefaultAttemptTimeout/4)
			_, err = c.GetLease(ctx, "a")
			cancel()
			if errors.Is(err, ErrNotFound) {
				return
			}
		}
		t.Errorf("the third call: %v", err)
	})
}
