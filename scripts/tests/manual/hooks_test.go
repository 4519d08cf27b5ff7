package manual

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"fencepost/client"
	"fencepost/scripts/testkit/checkout"
	"fencepost/scripts/testkit/faultproxy"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testdocs"
	"fencepost/scripts/testkit/testtools"
)

func prometheusHooks(registry prometheus.Registerer) client.Hooks {
	events := promauto.With(registry).NewCounterVec(prometheus.CounterOpts{
		Name: "lease_events_total", Help: "What has happened to leases.",
	}, []string{"event"})
	waited := promauto.With(registry).NewHistogram(prometheus.HistogramOpts{
		Name: "lease_wait_seconds", Help: "Time until a lease was acquired.", Buckets: []float64{0.01, 0.1, 1, 10, 60, 600},
	})
	lost := events.WithLabelValues("lost") // starts at 0, so that an alert sees the first loss
	return client.Hooks{
		Waiting: func(string) { events.WithLabelValues("waiting").Inc() },
		Acquired: func(l *client.Lease) {
			events.WithLabelValues("acquired").Inc()
			waited.Observe(l.Waited().Seconds())
		},
		RenewFailed: func(*client.Lease, error) { events.WithLabelValues("renewal_failed").Inc() },
		Lost:        func(*client.Lease, error) { lost.Inc() },
		Released:    func(*client.Lease) { events.WithLabelValues("released").Inc() },
	}
}

func TestThePageShowsTheseHooks(t *testing.T) {
	example := testdocs.Blocks(t, "docs/guide/client-basics.md", "Hooks", "go")[0].Text
	if !strings.Contains(checkout.Read(t, "scripts/tests/manual/hooks_test.go"), example) {
		t.Errorf("this file lacks the page's example:\n%s", example)
	}
}

// The client waits for a lease, releases one and loses one. A stall can make it miss a hook,
// so it repeats that until it has met them all.
func TestTheHooksFeedPrometheus(t *testing.T) {
	t.Parallel()
	registry := prometheus.NewRegistry()
	c, err := client.New([]string{nodeThatNeverRenews(t)}, client.WithHooks(prometheusHooks(registry)))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	poll.Succeeds(t, func() error {
		released := c.Do(t.Context(), "short", func(context.Context, *client.Lease) error { return nil })
		lost := c.Do(t.Context(), "long", func(ctx context.Context, _ *client.Lease) error {
			<-ctx.Done()
			return nil
		}, client.TTL(2*time.Second), client.Wait(time.Minute))
		_, busy := c.Acquire(t.Context(), "taken", client.Wait(time.Second))
		if err := checkHookMetrics(registry); err != nil {
			return errors.Join(err, released, lost, busy)
		}
		return nil
	})
}

// nodeThatNeverRenews starts a node at which a client meets all its hooks, and returns its URL.
// Every renewal fails, and somebody else holds the lease "taken".
func nodeThatNeverRenews(t *testing.T) string {
	t.Helper()
	cluster := nodes.Start(t, nodes.Config{Program: testtools.Program(t), Count: 1, Flags: nodes.StableFlags()})
	cluster.API.Acquire("taken", time.Hour)
	proxy := faultproxy.New(faultproxy.Config{HideNodes: true})
	t.Cleanup(proxy.Down)
	proxy.Inject(faultproxy.PathEndsWith("/renew"), faultproxy.Refuse("no_leader"))
	front := &faultproxy.Front{Node: cluster.Nodes[0].HTTP}
	if err := proxy.Open(front); err != nil {
		t.Fatal(err)
	}
	return front.URL()
}

// checkHookMetrics returns an error unless every hook was counted, and every lease has begun and ended.
func checkHookMetrics(registry *prometheus.Registry) error {
	families, err := registry.Gather()
	if err != nil {
		return err
	}
	counts := map[string]int{}
	for _, family := range families {
		for _, metric := range family.Metric {
			if metric.Histogram != nil {
				counts["waits"] = int(metric.Histogram.GetSampleCount())
				continue
			}
			counts[metric.Label[0].GetValue()] = int(metric.Counter.GetValue())
		}
	}
	for _, event := range []string{"waiting", "acquired", "renewal_failed", "lost", "released"} {
		if counts[event] == 0 {
			return fmt.Errorf("the metrics lack the event %s: %v", event, counts)
		}
	}
	if counts["acquired"] != counts["lost"]+counts["released"] || counts["acquired"] != counts["waits"] {
		return fmt.Errorf("the metrics don't add up: %v", counts)
	}
	return nil
}
