package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"fencepost/cmd/fencepost/internal/bench"
	"fencepost/cmd/fencepost/internal/exit"
	"fencepost/cmd/fencepost/internal/options"
	"fencepost/internal/endpointlist"
)

// This file defines 'fencepost bench'. Package bench generates the load. In its terms, a work is a workload, such as
// "renew", and bench.Works lists them all. A cell is one measurement: one workload with one number of clients.

// These are the upper limits of the flags.
const (
	benchMaxClients = 4096       // for --clients, --shared-clients and --stopped-readers
	benchMaxRate    = 10_000_000 // for --rate
	benchMaxHeld    = 10_000_000 // for --hold
)

func newBenchCommand(env *environment) *cobra.Command {
	clientCounts := []string{"1", "16", "64", "256"}
	cfg := bench.Config{Works: bench.Works(), Duration: 3 * time.Second}
	c := &cobra.Command{
		Use:   "bench",
		Short: "Measure throughput and latency of a cluster",
		Long: `Measure throughput and latency of a cluster.

Each client calls the leader through the Go client, without retries, and sends the next
request when the last one is answered. With --rate, requests arrive at random times
whatever the answers do, and the wait for a free client counts as latency. The first
fifth of the time is not counted. All keys and leases that it makes begin with bench/,
and are removed at the end.

  acquire-release  acquire a lease and release it
  renew            renew a lease
  write            write 256 bytes with a token
  read             read 256 bytes
  watch            write, and wait until a watch reports it
  hand-off         release a lease that another client waits for; measures the time
                   until that client has it
  expiry           let a lease expire; measures how late the next client gets it`,
		Args: arguments(0),
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			for _, s := range clientCounts {
				n, err := options.Decimal[int](s)
				if err != nil || n < 1 || n > benchMaxClients {
					return exit.UsageError(fmt.Errorf("--clients must be whole numbers from 1 to %d, not %q", benchMaxClients, s))
				}
				cfg.Clients = append(cfg.Clients, n)
			}
			for _, w := range cfg.Works {
				if !slices.Contains(bench.Works(), w) {
					return exit.UsageError(fmt.Errorf("--works: %q is none of %v", w, bench.Works()))
				}
			}
			if cfg.Leader, err = leaderURL(cmd.Context(), env); err != nil {
				return err
			}
			fmt.Fprintf(env.stderr, "Load goes to the leader, %s.\n", cfg.Leader)
			if cfg.Options, err = env.clientOptions(); err != nil {
				return err
			}
			// These two are functions. They supply the credentials for the requests that bench sends without the Go
			// client.
			cfg.AuthToken, cfg.TLS = env.bearerToken, env.clientTLS
			return bench.Run(cmd.Context(), cfg, env.stderr, func(cells []bench.Cell) error { return printCells(env, cells) })
		},
	}
	c.Flags().StringSliceVar(&clientCounts, "clients", clientCounts, "numbers of clients to run with")
	options.Number(c.Flags(), &cfg.SharedClients, "shared-clients", 0, benchMaxClients, "Go clients that the --clients share, as goroutines of a program do; 0: each has its own")
	options.Number(c.Flags(), &cfg.Rate, "rate", 0, benchMaxRate, "operations a second, of all clients together; 0: as many as they can")
	options.Duration(c.Flags(), &cfg.Duration, "duration", 100*time.Millisecond, options.MaxSpan, "of each cell")
	c.Flags().StringSliceVar(&cfg.Works, "works", cfg.Works, "which work to do")
	options.DeclareChoices(c.Flags(), "works", bench.Works()...)
	options.Number(c.Flags(), &cfg.StoppedReaders, "stopped-readers", 0, benchMaxClients, "streams of all events that are opened before each cell, and never read")
	options.Number(c.Flags(), &cfg.Held, "hold", 0, benchMaxHeld, "leases, with a key each, that are held meanwhile; says how much memory the leader uses then")
	return options.DeclareCommand(c, options.QueuesMessages)
}

// printCells prints one row for each measurement.
func printCells(env *environment, cells []bench.Cell) error {
	rows := [][]string{{"WORK", "CLIENTS", "OPS/S", "P50 MS", "P99 MS", "ERRORS"}}
	for _, c := range cells {
		rows = append(rows, []string{
			c.Work, strconv.Itoa(c.Clients), strconv.FormatFloat(c.OpsPerSec, 'f', 0, 64),
			strconv.FormatFloat(c.P50MS, 'f', 2, 64), strconv.FormatFloat(c.P99MS, 'f', 2, 64), strconv.Itoa(c.Errors),
		})
	}
	return env.printTable(map[string]any{"results": cells}, rows...)
}

// leaderURL asks the cluster for its leader's URL. The load goes there directly, so that the measurements don't
// include forwarding by a follower.
func leaderURL(ctx context.Context, env *environment) (string, error) {
	c, ctx, done, err := env.connect(ctx, noExtraTime)
	if err != nil {
		return "", err
	}
	defer done()
	s, err := c.Cluster(ctx)
	if err != nil {
		return "", err
	}
	// The status has only host:port, so the scheme comes from the endpoints.
	scheme := "http://"
	if slices.ContainsFunc(env.endpoints, endpointlist.UsesTLS) {
		scheme = "https://"
	}
	for _, n := range s.Nodes {
		if n.Leader {
			return scheme + n.HTTPAddr, nil
		}
	}
	return "", errors.New("bench: the cluster names no leader; see 'fencepost cluster status'")
}
