// Killleaders starts a cluster of real processes, kills one leader after the other with
// kill -9, and prints what the clients noticed.
//
// B holds 20 leases all the time. Each of them was A's before, and A does not know that it
// lost them. After each kill B writes again under its leases, and A tries to, too.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
)

const leases = 20

func main() {
	duration := flag.Duration("for", time.Minute, "how long to go on killing")
	program := flag.String("bin", cmp.Or(os.Getenv("FENCEPOST_BIN"), "bin/fencepost"), "program under test")
	count := flag.Int("nodes", 3, "size of the cluster: 3 or 5")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Stdout, *program, *count, *duration); err != nil {
		fmt.Fprintln(os.Stderr, "kill-leaders:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer, program string, count int, duration time.Duration) (err error) {
	if count != 3 && count != 5 {
		return fmt.Errorf("NODES (-nodes) must be 3 or 5, not %d", count)
	}
	end := time.Now().Add(duration)
	cluster, err := nodes.New(nodes.Config{Program: program, Count: count})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	fmt.Fprintf(out, "Starting %d nodes. Client B takes %d leases over from client A, which does not notice.\n", len(cluster.Nodes), leases)
	if err := startAll(ctx, cluster); err != nil {
		return err
	}
	c, err := client.New(cluster.URLs())
	if err != nil {
		return err
	}
	defer c.Close()
	jobs, err := takeOver(ctx, c)
	if err != nil {
		return errors.Join(err, releaseAll(jobs))
	}
	kills, err := killAll(ctx, out, c, cluster, jobs, end)
	lost := releaseAll(jobs)
	if err := errors.Join(err, lost); err != nil {
		return err
	}
	fmt.Fprintf(out, "\n%d leaders killed. No lease was lost, and every stale write was refused.\n", kills)
	return nil
}

// releaseAll releases B's leases, also after Ctrl-C: closing the client would log each one as lost.
// It returns an error for each lease that really was lost.
func releaseAll(jobs []job) (lost error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	for _, j := range jobs {
		lost = errors.Join(lost, j.held.Err())
		j.held.Release(ctx) // a failure does no harm, because the cluster is deleted next
	}
	return lost
}

// startAll starts the nodes that are down, and waits until the cluster can lose one.
func startAll(ctx context.Context, cluster *nodes.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := cluster.Start(ctx); err != nil {
		return err
	}
	return cluster.WaitHealthy(ctx)
}

func killAll(ctx context.Context, out io.Writer, c *client.Client, cluster *nodes.Cluster, jobs []job, end time.Time) (kills int, _ error) {
	fmt.Fprintf(out, "\n%-5s %-11s %-11s %-9s %-14s %s\n", "KILL", "OLD LEADER", "NEW LEADER", "OUTAGE", "LEASES KEPT", "STALE WRITES REFUSED")
	var broken int
	for kills == 0 || time.Now().Before(end) {
		kills++
		old, err := leader(ctx, c, "")
		if err != nil {
			return kills, err
		}
		victim := cluster.Nodes[slices.IndexFunc(cluster.Nodes, func(n *nodes.Node) bool { return n.Name == old })]
		killed := time.Now()
		if err := victim.Kill(); err != nil {
			return kills, err
		}
		r := writeAgain(ctx, c, jobs)
		if broken == 0 && !r.broken && (r.kept < leases || r.refused < leases) {
			return kills, fmt.Errorf("no verdict on kill %d: the nodes did not answer in time; if this machine is busy, try again later", kills)
		}
		next, err := leader(ctx, c, old)
		if err != nil {
			return kills, err
		}
		fmt.Fprintf(out, "%-5d %-11s %-11s %-9s %-14s %s\n", kills, old, next, fmt.Sprintf("%.2fs", max(0, r.first.Sub(killed)).Seconds()),
			fmt.Sprintf("%d of %d", r.kept, leases), fmt.Sprintf("%d of %d", r.refused, leases))
		if r.broken {
			broken++
		}
		if err := startAll(ctx, cluster); err != nil {
			return kills, err
		}
	}
	if broken > 0 {
		return kills, fmt.Errorf("after %d of %d kills a lease was lost, or a stale write was not refused", broken, kills)
	}
	return kills, nil
}

// A job is a lease that B holds, and the token that A had for it.
type job struct {
	held  *client.Lease
	stale uint64
}

func takeOver(ctx context.Context, c *client.Client) ([]job, error) {
	var jobs []job
	for i := range leases {
		name := fmt.Sprintf("job-%d", i)
		a, err := c.Grant(ctx, name, client.Holder("A"), client.TTL(100*time.Millisecond))
		if err != nil {
			return jobs, err
		}
		b, err := c.Acquire(ctx, name, client.Holder("B"), client.TTL(15*time.Second), client.Wait(time.Minute))
		if err != nil {
			return jobs, err
		}
		jobs = append(jobs, job{held: b, stale: a.Token})
	}
	return jobs, nil
}

// A round is what A and B saw after one kill. A write that was not answered in time
// counts neither way.
type round struct {
	kept, refused int
	broken        bool      // a lease ended early, or a stale write was accepted
	first         time.Time // when the first write of B was acknowledged
}

// endedEarly says whether a write failed because the cluster ended the lease while its
// holder could still count on it. A holder that gives up by its own clock proves nothing.
func endedEarly(l *client.Lease, err error) bool {
	var lost *client.LostError
	if errors.As(l.Err(), &lost) && lost.Reason == client.LostDeadline {
		return false
	}
	return (lost != nil || errors.Is(err, client.ErrStale) || errors.Is(err, client.ErrNotIssued)) && time.Now().Before(l.Deadline())
}

// writeAgain has A and B write to the key of each job. B's write demands that its lease is
// still held.
func writeAgain(ctx context.Context, c *client.Client, jobs []job) (r round) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	var mu sync.Mutex
	var all sync.WaitGroup
	for _, j := range jobs {
		all.Go(func() {
			_, err := c.Put(ctx, j.held.Name(), []byte("by B"), j.held.Guard(client.Held))
			mu.Lock()
			defer mu.Unlock()
			r.broken = r.broken || endedEarly(j.held, err)
			if err == nil {
				if r.kept++; r.kept == 1 {
					r.first = time.Now()
				}
			}
		})
		all.Go(func() {
			_, err := c.Put(ctx, j.held.Name(), []byte("late, by A"), client.Write{Token: j.stale})
			mu.Lock()
			defer mu.Unlock()
			r.broken = r.broken || err == nil
			if errors.Is(err, client.ErrStale) {
				r.refused++
			}
		})
	}
	all.Wait()
	return r
}

// leader waits until a node other than the one named leads.
func leader(ctx context.Context, c *client.Client, not string) (string, error) {
	for {
		s, err := c.Cluster(ctx)
		if err == nil && s.Leader != "" && s.Leader != not {
			return s.Leader, nil
		}
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case <-time.After(20 * time.Millisecond):
		}
	}
}
