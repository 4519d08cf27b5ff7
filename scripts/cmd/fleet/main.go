// Command fleet checks that many clients keep their leases through restarts and failovers, in the set-up that
// the manual recommends: three nodes with TLS and permissions, and a client of its own for each holder.
// A tenth as many clients wait or watch. It needs Linux, and an idle machine.
//
// For each event, it prints the lost leases, the renewals that came so late that 'fencepost lock' would have
// stopped its job, the waiters that lost their place, the new terms, and the new connections for each client.
// It also prints the cores that the nodes have used, and how long the clients have waited for their own scheduler.
// If that was over a second, the event is void: it has measured the generator. -quota makes the nodes the limit.
//
//	make fleet FLEETFLAGS='-holders 300 -ttl 5s -quota 0.25 -events pause-leader'
//
// With -mirrors, further clients mirror a prefix of 1 MiB, all at the first leader. After each event, all must be
// current again, and it prints how long that took. If they saturate the machine, handshakes time out and are
// repeated, so lift the limit on connections.
//
//	make fleet FLEETFLAGS='-holders 500 -mirrors 1000 -events kill-leader -max-connections 0'
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"
)

type settings struct {
	bin, worker    string
	events         string
	holders        int
	mirrors        int
	ttl            time.Duration
	quota          float64
	quotaByClock   bool
	maxConnections float64
	dir            string
}

func main() {
	var s settings
	flag.StringVar(&s.bin, "bin", "bin/fencepost", "program under test")
	flag.StringVar(&s.worker, "worker", "bin/fleet-worker", "the program in scripts/cmd/fleet/worker")
	flag.StringVar(&s.events, "events", usualEvents, "what happens to the cluster, in order: any of "+strings.Join(eventNames(), ", "))
	flag.IntVar(&s.holders, "holders", 2000, "clients that hold a lease each")
	flag.IntVar(&s.mirrors, "mirrors", 0, "clients that mirror a prefix of 1 MiB")
	flag.DurationVar(&s.ttl, "ttl", 0, "of their leases; 0: the default")
	flag.Float64Var(&s.quota, "quota", 1, "the part of a core that a node may use in each 100 ms")
	flag.BoolVar(&s.quotaByClock, "quota-by-clock", false, "stop all nodes after that part of each 100 ms, however little they have used")
	flag.Float64Var(&s.maxConnections, "max-connections", 2, "that a failover may cost each client, on average; 0: any number")
	flag.StringVar(&s.dir, "dir", "", "keep the nodes' data and logs in this empty folder")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := s.run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "fleet:", err)
		os.Exit(1)
	}
}

func (s settings) run(ctx context.Context) error {
	if s.holders < 1 || s.mirrors < 0 || s.quota <= 0 || s.quota > 1 {
		return errors.New("-holders must be positive, -mirrors not negative, and -quota above 0 and at most 1")
	}
	events, err := parseEvents(s.events)
	if err != nil {
		return err
	}
	f, err := startFleet(ctx, s)
	if err != nil {
		return err
	}
	defer f.close()

	fmt.Printf("%d holders, %d mirrors, and %d clients that wait or watch\n", s.holders, s.mirrors, f.clients()-s.holders-s.mirrors)
	fmt.Printf("%-18s %11s %13s %11s %6s %22s %12s %16s\n",
		"EVENT", "LOST LEASES", "LATE RENEWALS", "LOST PLACES", "TERMS", "CONNECTIONS PER CLIENT", "NODES' CORES", "GENERATOR DELAY")
	var failures []error
	for _, e := range events {
		cost, err := f.measure(ctx, e)
		if err != nil {
			return fmt.Errorf("%s: %w", e.name, err)
		}
		fmt.Printf("%-18s %11d %13d %11d %6d %22.2f %12.2f %14.2f s",
			e.name, len(cost.lost), cost.late, cost.lostPlaces, cost.terms, cost.connections, cost.cores, cost.delay.Seconds())
		if cost.void() {
			fmt.Print("  VOID")
		}
		fmt.Println()
		if cost.mirrorsCutOff > 0 {
			fmt.Printf("  %d mirrors were cut off, and all were current %.1f s after the event began\n", cost.mirrorsCutOff, cost.mirrorOutage.Seconds())
		}
		failures = append(failures, cost.judge(e, s.maxConnections))
		if len(cost.lost) > 0 {
			break // the later events would meet a smaller fleet
		}
	}
	return errors.Join(failures...)
}
