// Command footprint measures the memory of real nodes with default flags: the leader's while many leases
// are acquired, held and expire, and a node's for each idle watch. It needs Linux. 'make bench' runs it.
//
//	make build && go run ./scripts/cmd/footprint
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"fencepost/scripts/testkit/nodes"
)

// patience limits each wait for the nodes.
const patience = 5 * time.Minute

type settings struct {
	program         string
	leases, watches int
	ttl             time.Duration
}

func main() {
	var s settings
	flag.StringVar(&s.program, "bin", "bin/fencepost", "program under test")
	flag.IntVar(&s.leases, "leases", 100_000, "how many leases to acquire, each with one key; 0: skip this part")
	flag.DurationVar(&s.ttl, "ttl", time.Minute, "their TTL, which must outlast acquiring them all")
	flag.IntVar(&s.watches, "watches", 2000, "how many watches to open; 0: skip this part")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := s.run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "footprint:", err)
		os.Exit(1)
	}
}

func (s settings) run(ctx context.Context) error {
	if s.leases < 0 || s.watches < 0 {
		return errors.New("-leases and -watches must not be negative")
	}
	if s.leases > 0 {
		if err := s.onNewCluster(ctx, 3, s.printLeases); err != nil {
			return fmt.Errorf("measuring leases: %w", err)
		}
	}
	if s.watches > 0 {
		if err := s.onNewCluster(ctx, 1, s.printWatches); err != nil {
			return fmt.Errorf("measuring watches: %w", err)
		}
	}
	return nil
}

// onNewCluster starts so many nodes, and calls measure with their leader.
func (s settings) onNewCluster(ctx context.Context, count int, measure func(context.Context, *nodes.Node) error) error {
	cluster, err := nodes.New(nodes.Config{Program: s.program, Count: count})
	if err != nil {
		return err
	}
	defer cluster.Close()
	starting, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if err := cluster.Start(starting); err != nil {
		return err
	}
	if err := cluster.WaitHealthy(starting); err != nil {
		return err
	}
	leader, term, err := cluster.WaitLeader(starting, 0)
	if err != nil {
		return err
	}
	if err := measure(ctx, leader); err != nil {
		return err
	}
	ending, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	_, lastTerm, err := cluster.WaitLeader(ending, 0)
	if err == nil && lastTerm != term {
		return errors.New("there was an election, so these figures may be a follower's: use a quiet machine")
	}
	return err
}
