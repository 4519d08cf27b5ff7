// Command worker is a part of the fleet. Each of its holders, waiters and watchers has a client of its own,
// as a process would. It uses only what every client since 0.5.0 offers, so it also builds in a release's tree.
//
// It prints "ready" once all have begun, and then one line for each lost lease ("lost …"), each renewal
// that came too late for the job of 'fencepost lock' ("late"), and each wait or watch that has ended ("ended …").
// Each second, it prints the longest time that a goroutine has waited to run ("delay …").
// It exits when its standard input ends.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime"
	"sync"
	"time"

	"fencepost/client"
)

type worker struct {
	endpoints, caFile          string
	prefix                     string
	holders, waiters, watchers int
	ttl, ramp                  time.Duration

	begun sync.WaitGroup
}

func main() {
	var w worker
	flag.StringVar(&w.endpoints, "endpoints", "", "the nodes' URLs")
	flag.StringVar(&w.caFile, "ca", "", "the file of the CAs")
	flag.StringVar(&w.prefix, "prefix", "", "of the leases, which are numbered from 0")
	flag.IntVar(&w.holders, "holders", 0, "clients that hold a lease each")
	flag.IntVar(&w.waiters, "waiters", 0, "clients that wait for one of the first leases each")
	flag.IntVar(&w.watchers, "watchers", 0, "clients that watch one of the last leases each")
	flag.DurationVar(&w.ttl, "ttl", 0, "of the leases; 0: the default")
	flag.DurationVar(&w.ramp, "ramp", 10*time.Second, "the time over which the holders start")
	flag.Parse()
	go w.start()
	_, _ = io.Copy(io.Discard, os.Stdin) // any end of it will do
}

func (w *worker) start() {
	for i := range w.holders {
		w.begun.Add(1)
		go w.hold(i)
		time.Sleep(w.ramp / time.Duration(w.holders))
	}
	w.begun.Wait()
	fmt.Println("ready")
	reportDelays()
}

func reportDelays() {
	const step = 20 * time.Millisecond
	for {
		var longest time.Duration
		for began := time.Now(); time.Since(began) < time.Second; {
			due := time.Now().Add(step)
			time.Sleep(step)
			runtime.Gosched() // a timer wakes it ahead of those that the network has woken
			longest = max(longest, time.Since(due))
		}
		fmt.Println("delay", longest)
	}
}

func (w *worker) newClient(opts ...client.Option) *client.Client {
	opts = append(opts, client.WithTLSFiles(w.caFile, "", ""), client.WithBearerToken(os.Getenv("FENCEPOST_AUTH_TOKEN")), client.WithLogger(slog.New(slog.DiscardHandler)))
	c, err := client.New([]string{w.endpoints}, opts...)
	if err != nil {
		exit(err)
	}
	return c
}

func exit(err error) {
	fmt.Fprintln(os.Stderr, "worker:", err)
	os.Exit(1)
}

// hold acquires the lease with this number, starts its waiter and its watcher, and reports its loss.
func (w *worker) hold(number int) {
	name := fmt.Sprint(w.prefix, number)
	var opts []client.AcquireOption
	if w.ttl > 0 {
		opts = append(opts, client.TTL(w.ttl))
	}
	lease, err := w.newClient(client.WithHooks(reportLateRenewals())).Acquire(context.Background(), name, opts...)
	if err != nil {
		exit(err)
	}
	if number < w.waiters {
		w.begun.Add(1)
		go w.wait(name)
	}
	if number >= w.holders-w.watchers {
		w.begun.Add(1)
		go w.watch(name)
	}
	w.begun.Done()
	<-lease.Lost()
	fmt.Printf("lost %q\n", context.Cause(lease.Context()))
}

// reportLateRenewals is for one lease. 'fencepost lock' stops its job a fifth of the TTL before the deadline.
func reportLateRenewals() client.Hooks {
	var deadline time.Time // the hooks of a lease run in order
	return client.Hooks{Renewed: func(l *client.Lease) {
		if !deadline.IsZero() && time.Until(deadline) < l.TTL()/5 {
			fmt.Println("late")
		}
		deadline = l.Deadline()
	}}
}

func (w *worker) wait(name string) {
	queued := sync.OnceFunc(w.begun.Done)
	c := w.newClient(client.WithHooks(client.Hooks{Waiting: func(string) { queued() }}))
	_, err := c.Acquire(context.Background(), name, client.Wait(client.Forever))
	fmt.Printf("ended %q\n", fmt.Sprintf("the wait for %s: error %v", name, err))
	queued()
}

func (w *worker) watch(name string) {
	begun := sync.OnceFunc(w.begun.Done)
	for _, err := range w.newClient().Watch(context.Background(), client.Watch{Prefix: name, Begun: begun}) {
		if err != nil {
			fmt.Printf("ended %q\n", fmt.Sprintf("the watch of %s: %v", name, err))
		}
	}
	begun()
}
