// Killleaders starts a cluster of real processes, kills one leader after the other with
// kill -9, and prints what the clients noticed.
//
// B holds 20 leases all the time. Each of them was A's before, and A does not know that it
// lost them. After each kill B writes again under its leases, and A tries to, too.
package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"fencepost/client"
)

const leases = 20

func main() {
	duration := flag.Duration("for", time.Minute, "how long to go on killing")
	script := flag.String("cluster", "scripts/cluster.sh", "the script that runs the cluster")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, os.Stdout, *script, *duration); err != nil {
		fmt.Fprintln(os.Stderr, "kill-leaders:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, out io.Writer, script string, duration time.Duration) (err error) {
	end := time.Now().Add(duration)
	dir, err := os.MkdirTemp("", "kill-leaders-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	nodes := processes{script: script, dir: filepath.Join(dir, "cluster")}
	defer func() { // also after a Ctrl-C
		_, stopped := nodes.do(context.WithoutCancel(ctx), "stop")
		err = errors.Join(err, stopped)
	}()
	fmt.Fprintf(out, "Starting three nodes. B takes %d leases over from A, who does not notice.\n", leases)
	endpoints, err := nodes.do(ctx, "start", "3")
	if err != nil {
		return err
	}
	c, err := client.New(strings.Split(endpoints, ","))
	if err != nil {
		return err
	}
	defer c.Close()
	jobs, err := takeOver(ctx, c)
	if err != nil {
		return err
	}
	return killAll(ctx, out, c, nodes, jobs, end)
}

func killAll(ctx context.Context, out io.Writer, c *client.Client, nodes processes, jobs []job, end time.Time) error {
	fmt.Fprintf(out, "\n%-5s %-11s %-11s %-9s %-14s %s\n", "KILL", "OLD LEADER", "NEW LEADER", "OUTAGE", "LEASES KEPT", "STALE WRITES REFUSED")
	var kills, broken int
	for kills == 0 || time.Now().Before(end) {
		kills++
		old, err := leader(ctx, c, "")
		if err != nil {
			return err
		}
		killed, err := nodes.kill(ctx, old)
		if err != nil {
			return err
		}
		r := writeAgain(ctx, c, jobs)
		if broken == 0 && !r.broken && (r.kept < leases || r.refused < leases) {
			return fmt.Errorf("no verdict on kill %d: the nodes did not answer in time; if this machine is busy, try again later", kills)
		}
		next, err := leader(ctx, c, old)
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%-5d %-11s %-11s %-9s %-14s %s\n", kills, old, next, max(0, r.first.Sub(killed)).Round(10*time.Millisecond),
			fmt.Sprintf("%d of %d", r.kept, leases), fmt.Sprintf("%d of %d", r.refused, leases))
		if r.broken {
			broken++
		}
		if _, err := nodes.do(ctx, "restart", old); err != nil {
			return err
		}
	}
	if broken > 0 {
		return fmt.Errorf("after %d of %d kills a lease was lost, or a stale write was not refused", broken, kills)
	}
	fmt.Fprintf(out, "\n%d leaders killed. No lease was lost, and every stale write was refused.\n", kills)
	return nil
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
			return nil, err
		}
		b, err := c.Acquire(ctx, name, client.Holder("B"), client.TTL(15*time.Second), client.Wait(time.Minute))
		if err != nil {
			return nil, err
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

// processes are the nodes, which scripts/cluster.sh runs.
type processes struct{ script, dir string }

func (p processes) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, p.script, args...)
	cmd.Env = append(os.Environ(), "FENCEPOST_DIR="+p.dir, "BASE_HTTP=auto")
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // a Ctrl-C is for us: we stop the nodes
	return cmd
}

func (p processes) do(ctx context.Context, args ...string) (string, error) {
	out, err := p.command(ctx, args...).Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w", p.script, strings.Join(args, " "), err)
	}
	return strings.TrimSpace(string(out)), nil
}

// kill returns as soon as the node is killed, with the time of it.
func (p processes) kill(ctx context.Context, node string) (time.Time, error) {
	cmd := p.command(ctx, "kill", node)
	out, err := cmd.StdoutPipe()
	if err != nil {
		return time.Time{}, err
	}
	if err := cmd.Start(); err != nil {
		return time.Time{}, err
	}
	line, _ := bufio.NewReader(out).ReadString('\n')
	at, err := strconv.ParseInt(strings.TrimSpace(line), 10, 64)
	if err != nil {
		return time.Time{}, errors.Join(fmt.Errorf("kill %s: no time in %q", node, line), cmd.Wait())
	}
	go cmd.Wait() // it only looks whether the process is gone
	return time.Unix(0, at), nil
}
