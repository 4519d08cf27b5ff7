// Command soak runs three nodes with default flags, TLS and one principal, under 'fencepost bench' at full
// speed, while other clients hold leases. It prints throughput, refusals and memory over time. It fails on
// a 429, a lost lease, or memory that still grows in the second half.
//
//	make build && go run ./scripts/cmd/soak -duration 10m
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
)

const samples = 40 // in a run

type settings struct {
	bin, works               string
	duration, ttl            time.Duration
	holders, clients, shared int
}

func main() {
	var s settings
	flag.StringVar(&s.bin, "bin", "bin/fencepost", "program under test")
	flag.DurationVar(&s.duration, "duration", 10*time.Minute, "of the load")
	flag.StringVar(&s.works, "works", "write,acquire-release", "of 'fencepost bench', all at once")
	flag.IntVar(&s.clients, "clients", 128, "goroutines for each work")
	flag.IntVar(&s.shared, "shared-clients", 2, "Go clients that they share; 0: each has its own")
	flag.IntVar(&s.holders, "holders", 300, "clients that hold a lease each")
	flag.DurationVar(&s.ttl, "ttl", 5*time.Second, "of their leases")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := s.run(ctx)
	if stop(); err != nil {
		fmt.Fprintln(os.Stderr, "soak:", err)
		os.Exit(1)
	}
}

func (s *settings) run(ctx context.Context) error {
	if s.duration < time.Second {
		return errors.New("-duration must be at least 1s")
	}
	c, err := nodes.New(nodes.Config{Program: s.bin, TLS: true, Permissions: true})
	if err != nil {
		return err
	}
	defer c.Close()
	starting, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	if err := c.Start(starting); err != nil {
		return err
	}
	var lost atomic.Int64
	hooks := client.Hooks{Lost: func(*client.Lease, error) { lost.Add(1) }}
	for i := range s.holders {
		holder, err := client.New(c.URLs(), client.WithTLS(c.TLS), client.WithBearerToken(c.Token), client.WithHooks(hooks))
		if err != nil {
			return err
		}
		defer holder.Close()
		lease, err := holder.Acquire(starting, fmt.Sprint("held/", i), client.TTL(s.ttl))
		if err != nil {
			return err
		}
		defer lease.Release(ctx) // or Close would log it as lost
	}
	loaded := make(chan error, 1)
	go func() {
		loaded <- nodes.Each(strings.Split(s.works, ","), func(work string) error { return s.bench(ctx, c, work) })
	}()
	all, err := observe(ctx, c, s.duration/samples, &lost)
	if err = errors.Join(err, <-loaded); err != nil {
		return err
	}
	last, err := takeSample(ctx, c) // with the refusals of the last moments
	if err != nil {
		return err
	}
	fmt.Printf("%.0f operations on streams; %.0f answers with 429; %d of %d leases lost\n", last.streamed, last.tooMany, lost.Load(), s.holders)
	return judge(all, last, lost.Load())
}

func (s *settings) bench(ctx context.Context, c *nodes.Cluster, work string) error {
	cmd := exec.CommandContext(ctx, s.bin, "bench", "--works", work, "--duration", s.duration.String(),
		"--clients", fmt.Sprint(s.clients), "--shared-clients", fmt.Sprint(s.shared))
	cmd.Env, cmd.Stdout, cmd.Stderr = c.ClientEnv(), os.Stdout, os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("bench of %s: %w", work, err)
	}
	return nil
}

// observe takes and prints the samples.
func observe(ctx context.Context, c *nodes.Cluster, every time.Duration, lost *atomic.Int64) (all []sample, err error) {
	before, err := takeSample(ctx, c)
	if err != nil {
		return nil, err
	}
	began := before.at
	atStart := before.failed // while the cluster formed, nodes refused /readyz and each other's registration
	fmt.Printf("%8s %10s %8s %8s %6s  %s\n", "TIME", "ANSWERS/S", "429", "5XX", "LOST", "MIB OF EACH NODE")
	for i := range samples {
		select {
		case <-time.After(time.Until(began.Add(time.Duration(i+1) * every))):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		now, err := takeSample(ctx, c)
		if err != nil {
			return nil, err
		}
		fmt.Printf("%8s %10.0f %8.0f %8.0f %6d  %.0f\n", now.at.Sub(began).Round(100*time.Millisecond),
			(now.done-before.done)/now.at.Sub(before.at).Seconds(), now.tooMany, now.failed-atStart, lost.Load(), now.mib)
		all, before = append(all, now), now
	}
	return all, nil
}
