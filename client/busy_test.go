package client

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	stdlog "log"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"fencepost/scripts/testkit/bubble"
)

func logTo(lines *told) Option { return WithLogger(slog.New(slog.NewTextHandler(lines, nil))) }

func TestWaitersShareTheirProbes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		const waiters = 500
		cluster, nodes := newCluster(t)
		c, net := connect(t, nodes)
		mustAcquire(t, c, "a", TTL(time.Hour))
		ctx, cancel := context.WithCancel(t.Context())
		var waiting sync.WaitGroup
		for range waiters {
			waiting.Go(func() { c.Grant(ctx, "a", Wait(Forever)) })
		}
		sleep(3 * time.Second)
		net.set(blackHole, "n1")
		sleep(7 * time.Second)
		if got := len(net.requests("/livez")); got > 20 {
			t.Errorf("%d probes in 10 seconds", got)
		}
		if _, queued := cluster.Held(); queued != waiters || len(net.requests("/acquire", "n2", "n3")) < waiters {
			t.Errorf("%d are queued, and not all have left the node that hangs", queued)
		}
		cancel()
		waiting.Wait()
	})
}

func TestRenewsOnWaking(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes)
		clocks := new(skewed)
		c.caller.Now = clocks.read
		l := mustAcquire(t, c, "a", TTL(time.Minute))
		synctest.Wait()
		clocks.jump(0, 40*time.Second)
		if got := time.Until(l.Deadline()); got != 14*time.Second {
			t.Errorf("the deadline is in %s, want 14s", got)
		}
		sleep(maxClockCheckInterval)
		if len(net.requests("/v1/renew")) != 1 {
			t.Error("no renewal within a second of waking")
		}
		sleep(time.Minute)
		mustHold(t, l)
	})
}

// The process is frozen from the moment of its grant. When it goes on, the lease has run out, or is about to.
func TestAFrozenStandbyStartsUnderAUsableLease(t *testing.T) {
	const wait = time.Hour
	forms := map[string]func(ctx context.Context, c *Client, work func(*Lease)) error{
		"Do": func(ctx context.Context, c *Client, work func(*Lease)) error {
			return c.Do(ctx, "b", func(_ context.Context, l *Lease) error { work(l); return nil }, Wait(Forever))
		},
		"Campaign": func(ctx context.Context, c *Client, work func(*Lease)) error {
			l, err := NewElection(c, "b").Campaign(ctx, "")
			if err == nil {
				work(l)
			}
			return err
		},
		"DoOnce": func(ctx context.Context, c *Client, work func(*Lease)) error {
			_, _, err := c.DoOnce(ctx, "b", Once{For: "x"}, func(_ context.Context, l *Lease, _ OnceRun) error { work(l); return nil })
			return err
		},
		"DoAll": func(ctx context.Context, c *Client, work func(*Lease)) error {
			return c.DoAll(ctx, []string{"a", "b"}, func(_ context.Context, s *LeaseSet) error { work(s.Lease("b")); return nil }, Wait(wait))
		},
	}
	for name, form := range forms {
		for _, frozen := range []time.Duration{8900 * time.Millisecond, 30 * time.Second} {
			t.Run(fmt.Sprint(name, " ", frozen), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					_, nodes := newCluster(t)
					holder, _ := connect(t, nodes)
					held := mustAcquire(t, holder, "b")
					c, _ := connect(t, nodes)
					clocks := new(skewed)
					c.caller.Now = clocks.read
					var left time.Duration
					ended := make(chan error)
					go func() {
						ended <- form(t.Context(), c, func(l *Lease) { left = l.Deadline().Sub(clocks.read().Mono) })
					}()
					synctest.Wait()
					clocks.jump(frozen, frozen)
					held.Release(t.Context())
					if err := <-ended; err != nil || left < 5*time.Second {
						t.Errorf("got %v, and the work had %s", err, left)
					}
				})
			})
		}
	}
}

func TestAnEndlessWaitNamesWhatKeepsItFromTheNodes(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var lines told
		wrongCA := roundTripFunc(func(*http.Request) (*http.Response, error) {
			return nil, &tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}
		})
		c := newClient(t, []string{"https://n1", "https://n2"}, WithTransport(wrongCA), logTo(&lines))
		ctx := within(t, time.Minute)
		var waiting sync.WaitGroup
		for range 10 {
			waiting.Go(func() {
				_, err := c.Grant(ctx, "a", Wait(Forever))
				if err == nil || !strings.Contains(err.Error(), "unknown authority") {
					t.Errorf("got %v", err)
				}
			})
		}
		waiting.Wait()
		if got := lines.all(); strings.Count(got, "level=WARN") != 1 || !strings.Contains(got, "unknown authority") {
			t.Errorf("logged %q, want one warning with the cause", got)
		}
	})
}

func TestWaitingForOnesOwnLeaseWarns(t *testing.T) {
	const warning = "is waiting for a lease that it holds"
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		var lines told
		c, _ := connect(t, nodes, logTo(&lines))
		warns := func(ctx context.Context, name string, opts ...AcquireOption) bool {
			before := strings.Count(lines.all(), warning)
			ctx, cancel := context.WithCancel(ctx)
			var waiting sync.WaitGroup
			waiting.Go(func() {
				_, err := c.Acquire(ctx, name, append(opts, Wait(Forever))...)
				if err != nil && !errors.Is(err, context.Canceled) {
					t.Errorf("it did not keep waiting: %v", err)
				}
			})
			synctest.Wait()
			cancel()
			waiting.Wait()
			return strings.Count(lines.all(), warning) > before
		}
		outer := mustAcquire(t, c, "outer")
		err := c.DoAll(outer.Context(), []string{"a", "b"}, func(ctx context.Context, _ *LeaseSet) error {
			return c.Do(ctx, "rw", func(ctx context.Context, _ *Lease) error {
				for name, right := range map[string]bool{
					"an outer lease":    warns(ctx, "outer"),
					"one of a set":      warns(ctx, "b"),
					"all slots":         warns(ctx, "rw", Slots(3), Take(3)),
					"another slot":      !warns(ctx, "rw", Slots(3)),
					"another lease":     !warns(ctx, "other"),
					"an unrelated task": !warns(t.Context(), "outer"),
				} {
					if !right {
						t.Errorf("wrong for %s", name)
					}
				}
				return nil
			}, Slots(3))
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}

func TestALossIsLoggedByDefaultEvenIfHooksBlock(t *testing.T) {
	var lines told
	defer stdlog.SetOutput(stdlog.Writer())
	stdlog.SetOutput(&lines) // where slog's default logger writes
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		unblock := make(chan struct{})
		defer close(unblock)
		c, net := connect(t, nodes, WithHooks(Hooks{Acquired: func(*Lease) { <-unblock }}))
		l := mustAcquire(t, c, "a")
		net.set(blackHole)
		sleep(ttl)
		want := fmt.Sprintf("WARN lease lost lease=a token=%d", l.Token())
		if got := lines.all(); !strings.Contains(got, want) || strings.Contains(got, "INFO") {
			t.Errorf("logged %q, want %q", got, want)
		}
	})
}
