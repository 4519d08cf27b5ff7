package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
)

const (
	clientCount = 64
	// scrapeInterval is long, because serving its metrics costs the leader memory too.
	scrapeInterval = 200 * time.Millisecond
)

// printLeases prints a Markdown table of the leader's peak memory in each phase of the leases' life.
func (s settings) printLeases(ctx context.Context, leader *nodes.Node) error {
	firstExpiry := time.Now().Add(s.ttl)
	phases := []struct {
		name string
		run  func() error
	}{
		{"before the first", func() error { return nil }},
		{"while they are acquired", func() error { return acquireAll(ctx, leader.URL(), s.leases, s.ttl) }},
		{"while all are held", func() error { return holdAll(ctx, leader, s.leases, firstExpiry) }},
		{"while they expire", func() error { return awaitNoneHeld(ctx, leader, s.ttl+patience) }},
	}
	fmt.Printf("| the leader's peak with %d leases, in MiB | resident | proportional |\n| --- | --- | --- |\n", s.leases)
	for _, phase := range phases {
		peak, err := peakDuring(leader.PID(), phase.run)
		if err != nil {
			return err
		}
		fmt.Printf("| %s | %.0f | %.0f |\n", phase.name, float64(peak.resident)/1024, float64(peak.proportional)/1024)
	}
	fmt.Println()
	return nil
}

// acquireAll gives each lease one key, and never renews it.
func acquireAll(ctx context.Context, url string, count int, ttl time.Duration) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var clients sync.WaitGroup
	for first := range clientCount {
		clients.Go(func() {
			if err := acquireShare(ctx, url, first, count, ttl); err != nil {
				cancel(err)
			}
		})
	}
	clients.Wait()
	return context.Cause(ctx)
}

func acquireShare(ctx context.Context, url string, first, count int, ttl time.Duration) error {
	api, err := client.New([]string{url})
	if err != nil {
		return err
	}
	defer api.Close()
	for i := first; i < count; i += clientCount {
		name := fmt.Sprintf("many/%07d", i)
		grant, err := api.Grant(ctx, name, client.TTL(ttl), client.Holder("bench"))
		if err != nil {
			return err
		}
		if _, err := api.Put(ctx, name, []byte("x"), client.Write{Token: grant.Token}); err != nil {
			return err
		}
	}
	return nil
}

// holdAll checks that all leases are held at once, and waits until the first can expire.
func holdAll(ctx context.Context, leader *nodes.Node, count int, firstExpiry time.Time) error {
	held, err := countHeld(ctx, leader)
	if err != nil {
		return err
	}
	if held != count {
		return fmt.Errorf("%d of the %d leases are held after the last was acquired: raise -ttl", held, count)
	}
	return sleep(ctx, time.Until(firstExpiry))
}

func awaitNoneHeld(ctx context.Context, leader *nodes.Node, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for {
		held, scrapeErr := countHeld(ctx, leader)
		if scrapeErr == nil && held == 0 {
			return nil
		}
		if err := sleep(ctx, scrapeInterval); err != nil {
			return fmt.Errorf("waiting for the leases to expire: %w", errors.Join(err, scrapeErr))
		}
	}
}

func countHeld(ctx context.Context, leader *nodes.Node) (int, error) {
	metrics, err := leader.Get(ctx, "/metrics")
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(metrics), "\nfencepost_leases_held ")
	var held float64 // large values have an exponent
	if _, err := fmt.Sscan(rest, &held); err != nil {
		return 0, fmt.Errorf("reading the metric fencepost_leases_held: %w", err)
	}
	return int(held), nil
}

func sleep(ctx context.Context, duration time.Duration) error {
	select {
	case <-time.After(duration):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
