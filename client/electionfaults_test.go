package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/memcluster"
)

func TestRunOutlastsOnlyARateLimitAndALostRoute(t *testing.T) {
	rateLimit := says(refuse(429, `{"code":"too_many_requests"}`))
	proxy := func(status int) fault {
		return says(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) })
	}
	const campaign, write = "/acquire", "/checkpoint"
	for _, tc := range []struct {
		name     string
		path     string
		refusal  fault
		opts     []Option
		outlasts bool
	}{
		{"a rate limit of the campaign", campaign, rateLimit, nil, true},
		{"a rate limit of a write", write, rateLimit, nil, true},
		{"a proxy's 404 for a write", write, proxy(404), nil, true},
		{"a proxy's 403", write, proxy(403), nil, false},
		{"a proxy's 429", write, proxy(429), nil, false},
		{"a node's 404", write, says(refuse(404, `{"code":"not_found"}`)), nil, false},
		{"a missing permission", write, says(refuse(403, `{"code":"forbidden"}`)), nil, false},
		{"a rate limit of the campaign, without retries", campaign, rateLimit, []Option{WithoutRetry()}, false},
		{"a rate limit of a write, without retries", write, rateLimit, []Option{WithoutRetry()}, false},
		{"a proxy's 404, without retries", write, proxy(404), []Option{WithoutRetry()}, false},
		{"a proxy that never had a route", "", proxy(404), nil, false},
	} {
		bubble.Test(t, func(t *testing.T) {
			_, nodes := newCluster(t)
			var log told
			c, network := connect(t, nodes, append(tc.opts, logTo(&log))...)
			network.set(only(tc.path, tc.refusal))
			healing := time.AfterFunc(10*time.Second, func() { network.set(nil) })
			defer healing.Stop()

			err := NewElection(c, "e").Run(within(t, time.Minute), "v", func(ctx context.Context, l *Lease) error {
				if _, err := c.Put(ctx, "checkpoint", nil, l.Guard(Held)); err != nil {
					return fmt.Errorf("save: %w", err)
				}
				return errFinished
			})

			_, refused := errors.AsType[*Error](err)
			warned := strings.Contains(log.all(), "level=WARN") && strings.Contains(log.all(), "campaigning again")
			if (err == errFinished) != tc.outlasts || refused == tc.outlasts || warned != tc.outlasts {
				t.Errorf("%s: got %v, and the log %q", tc.name, err, log.all())
			}
			if sent := len(network.requests(tc.path)); sent > 21 {
				t.Errorf("%s: sent %d requests in ten seconds", tc.name, sent)
			}
		})
	}
}

var errFinished = errors.New("the work is finished")

func TestRunReportsAFailedStopAlsoIfTheLeaseIsLost(t *testing.T) {
	type lead func(ctx context.Context, c *Client, l *Lease) error
	checkpoint := func(_ context.Context, c *Client, l *Lease) error {
		_, err := c.Put(l.Context(), "checkpoint", nil, l.Guard(Held))
		return err
	}
	for _, tc := range []struct {
		name   string
		lead   lead
		failed bool
	}{
		{"a checkpoint", checkpoint, true},
		{"a checkpoint with a bare token", func(_ context.Context, c *Client, l *Lease) error {
			_, err := c.Put(l.Context(), "checkpoint", nil, Write{Token: l.Token()})
			return fmt.Errorf("save: %w", err)
		}, true},
		{"a checkpoint beside the context's error", func(ctx context.Context, c *Client, l *Lease) error {
			return errors.Join(ctx.Err(), checkpoint(ctx, c, l))
		}, true},
		{"an error of its own", func(context.Context, *Client, *Lease) error { return errFinished }, true},
		{"nil", func(context.Context, *Client, *Lease) error { return nil }, false},
		{"the context's error", func(ctx context.Context, _ *Client, _ *Lease) error { return fmt.Errorf("bill: %w", ctx.Err()) }, false},
		{"the context's cause", func(ctx context.Context, _ *Client, _ *Lease) error { return context.Cause(ctx) }, false},
		{"the cause, wrapped as by net/http", func(ctx context.Context, _ *Client, _ *Lease) error {
			return fmt.Errorf("get: %w", context.Cause(ctx))
		}, false},
		{"its own error beside the context's", func(ctx context.Context, _ *Client, _ *Lease) error {
			return errors.Join(ctx.Err(), errFinished)
		}, true},
		{"both", func(ctx context.Context, _ *Client, _ *Lease) error {
			return errors.Join(ctx.Err(), context.Cause(ctx))
		}, false},
		{"a cancelled read", func(ctx context.Context, c *Client, _ *Lease) error {
			_, err := c.Get(ctx, "checkpoint")
			return err
		}, false},
	} {
		for _, lostFirst := range []bool{false, true} {
			bubble.Test(t, func(t *testing.T) {
				_, nodes := newCluster(t)
				c, network := connect(t, nodes)
				ctx, stop := context.WithCancelCause(t.Context())
				var returned error

				err := NewElection(c, "e", TTL(ttl)).Run(ctx, "v", func(ctx context.Context, l *Lease) error {
					network.set(blackHole)
					if lostFirst {
						<-l.Lost()
					}
					stop(fmt.Errorf("a signal: %w", errors.ErrUnsupported))
					returned = tc.lead(ctx, c, l)
					<-l.Lost()
					return returned
				})

				var want error
				if tc.failed {
					want = returned
				}
				if err != want {
					t.Errorf("%s, lost first %t: got %v, want %v", tc.name, lostFirst, err, want)
				}
			})
		}
	}
}

func TestRunTakesAWriteUnderItsEndedContextForACleanStopAlsoAfterClose(t *testing.T) {
	for _, isCheckpoint := range []bool{false, true} {
		bubble.Test(t, func(t *testing.T) {
			_, nodes := newCluster(t)
			c, _ := connect(t, nodes)
			ctx, stop := context.WithCancel(t.Context())

			err := NewElection(c, "e", TTL(ttl)).Run(ctx, "v", func(ctx context.Context, l *Lease) error {
				stop()
				c.Close()
				if isCheckpoint {
					ctx = l.Context()
				}
				_, err := c.Put(ctx, "k", nil, l.Guard(Held))
				if !errors.Is(err, ErrClosed) {
					t.Errorf("the write: got %v, want %v", err, ErrClosed)
				}
				return fmt.Errorf("save: %w", err)
			})

			if failed := err != nil; failed != isCheckpoint {
				t.Errorf("a checkpoint %t: got %v", isCheckpoint, err)
			}
		})
	}
}

// emptyCluster returns the nodes of another cluster, and a fault that sends all requests there.
func emptyCluster(t *testing.T) (map[string]http.Handler, fault) {
	cluster := memcluster.New()
	cluster.ID = "c2"
	t.Cleanup(cluster.Close)
	nodes := make(map[string]http.Handler)
	for _, name := range []string{"n1", "n2", "n3"} {
		nodes[name] = serve(t, cluster.Node(name))
	}
	return nodes, says(nodes["n1"].ServeHTTP)
}

func TestObserveFollowsAClusterThatIsReplacedBetweenItsReadAndItsWatch(t *testing.T) {
	for _, before := range []string{"", "old"} {
		bubble.Test(t, func(t *testing.T) {
			_, oldNodes := newCluster(t)
			newNodes, replaced := emptyCluster(t)
			c, network := connect(t, oldNodes)
			other, _ := connect(t, newNodes)
			mustAcquire(t, other, "e", Holder("new"))
			if before == "" {
				mustAcquire(t, c, "another")
			} else {
				mustAcquire(t, c, "e", Holder(before))
			}

			var seen []string
			for leader, err := range NewElection(c, "e").Observe(within(t, time.Minute)) {
				if err == nil {
					seen = append(seen, leader.Holder)
				}
				network.set(replaced)
			}

			if got, want := strings.Join(seen, ","), before+",new"; got != want {
				t.Errorf("got the leaders %q, want %q", got, want)
			}
		})
	}
}

func TestALeaseIsLostIfANewClusterHasIssuedItsTokenAgain(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, oldNodes := newCluster(t)
		newNodes, replaced := emptyCluster(t)
		c, network := connect(t, oldNodes)
		other, _ := connect(t, newNodes)
		old := mustAcquire(t, c, "e")
		successor := mustAcquire(t, other, "e")
		if old.Token() != successor.Token() {
			t.Fatalf("the tokens %d and %d differ", old.Token(), successor.Token())
		}

		network.set(replaced)
		sleep(ttl / 2)

		if err := old.Err(); !errors.Is(err, ErrLost) || !strings.Contains(err.Error(), "replaced by a new one") {
			t.Errorf("the old lease: got %v", err)
		}
		if err := old.Release(t.Context()); err != nil {
			t.Error(err)
		}
		sleep(ttl)
		mustHold(t, successor)
	})
}
