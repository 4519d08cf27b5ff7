package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
)

const (
	holdersPerWorker = 2500
	// startTimeout bounds the start of the fleet, and each event.
	startTimeout = 3 * time.Minute
)

// A fleet is a cluster with its clients.
type fleet struct {
	settings
	cluster      *nodes.Cluster
	certificates certificates
	admin        *client.Client
	throttle     *throttle
	workers      []*worker
	audience     audience
	restarted    *nodes.Node // most recently
}

// A worker is a process with the clients of one service, which has a principal of its own.
type worker struct {
	prefix                     string
	token                      string
	holders, waiters, watchers int

	cmd    *exec.Cmd
	stdin  io.Closer
	ready  chan struct{}
	exited chan struct{}

	mu      sync.Mutex // guards reports
	reports reports    // since takeReports
}

// reports are what has gone wrong for clients.
type reports struct {
	lost  []string      // the cause of each lost lease
	ended []string      // the same for waits and watches
	late  int           // renewals that came after 'fencepost lock' would have stopped its job
	delay time.Duration // the longest that a goroutine of the clients has waited to run
}

func startFleet(ctx context.Context, s settings) (*fleet, error) {
	cluster, err := nodes.New(nodes.Config{Program: s.bin, Dir: s.dir, TLS: true, Permissions: true})
	if err != nil {
		return nil, err
	}
	f := &fleet{settings: s, cluster: cluster, certificates: certificates{cluster: cluster}}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := f.start(ctx); err != nil {
		f.close()
		return nil, err
	}
	return f, nil
}

func (f *fleet) start(ctx context.Context) (err error) {
	for left := f.holders; left > 0; left -= holdersPerWorker {
		if err := f.addWorker(min(left, holdersPerWorker)); err != nil {
			return err
		}
	}
	f.audience.bearerToken, err = f.cluster.AddPrincipal("mirrors", "--read="+mirroredPrefix, "--watch="+mirroredPrefix)
	if err != nil {
		return err
	}
	if err := f.certificates.takeOver(); err != nil {
		return err
	}
	if err := f.cluster.Start(ctx); err != nil {
		return err
	}
	if err := f.cluster.WaitHealthy(ctx); err != nil {
		return err
	}
	f.admin, err = client.New(f.cluster.URLs(), client.WithTLSFiles(f.cluster.CAFile, "", ""), client.WithBearerToken(f.cluster.Token))
	if err != nil {
		return err
	}
	if f.mirrors > 0 {
		if err := f.startMirrors(ctx); err != nil {
			return fmt.Errorf("starting the mirrors: %w", err)
		}
	}
	f.throttle = startThrottle(f.cluster.Nodes, f.quota, f.quotaByClock)
	for _, w := range f.workers {
		if err := f.launch(w); err != nil {
			return err
		}
	}
	for _, w := range f.workers {
		select {
		case <-w.ready:
		case <-w.exited:
			return fmt.Errorf("the worker of %s exited at its start", w.prefix)
		case <-ctx.Done():
			return fmt.Errorf("starting the worker of %s: %w", w.prefix, ctx.Err())
		}
	}
	return f.settle(ctx) // until the clients have found the leader and the members
}

func (f *fleet) addWorker(holders int) error {
	name := fmt.Sprint("service", len(f.workers)+1)
	w := &worker{prefix: name + "/", holders: holders, waiters: holders / 20, watchers: holders / 20}
	token, err := f.cluster.AddPrincipal(name, "--acquire="+w.prefix, "--watch="+w.prefix)
	if err != nil {
		return err
	}
	w.token = token
	f.workers = append(f.workers, w)
	return nil
}

func (f *fleet) launch(w *worker) (err error) {
	// Holders start over whole periods of renewal, so that their renewals are spread as in a real fleet.
	ramp := 10 * time.Second * time.Duration(1+f.holders/1000)
	cmd := exec.Command(f.worker, "-endpoints", f.cluster.Endpoints(), "-ca", f.cluster.CAFile, "-prefix", w.prefix,
		"-holders", fmt.Sprint(w.holders), "-waiters", fmt.Sprint(w.waiters), "-watchers", fmt.Sprint(w.watchers),
		"-ttl", f.ttl.String(), "-ramp", ramp.String())
	cmd.Env = append(os.Environ(), "FENCEPOST_AUTH_TOKEN="+w.token, "GOGC=400") // real clients collect their garbage on other machines
	cmd.Stderr = os.Stderr
	w.stdin, err = cmd.StdinPipe()
	if err != nil {
		return err
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	w.cmd = cmd
	w.ready = make(chan struct{})
	w.exited = make(chan struct{})
	go w.readReports(stdout)
	return nil
}

func (w *worker) readReports(stdout io.Reader) {
	defer close(w.exited)
	lines := bufio.NewScanner(stdout)
	for lines.Scan() {
		kind, cause, _ := strings.Cut(lines.Text(), " ")
		w.mu.Lock()
		switch kind {
		case "ready":
			close(w.ready)
		case "lost":
			w.reports.lost = append(w.reports.lost, cause)
		case "late":
			w.reports.late++
		case "delay":
			delay, _ := time.ParseDuration(cause) // the worker has printed a Duration
			w.reports.delay = max(w.reports.delay, delay)
		default:
			w.reports.ended = append(w.reports.ended, cause)
		}
		w.mu.Unlock()
	}
}

// takeReports adds the worker's reports since the last call to all.
func (w *worker) takeReports(all *reports) error {
	select {
	case <-w.exited:
		return fmt.Errorf("the worker of %s has exited", w.prefix)
	default:
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	all.lost = append(all.lost, w.reports.lost...)
	all.ended = append(all.ended, w.reports.ended...)
	all.late += w.reports.late
	all.delay = max(all.delay, w.reports.delay)
	w.reports = reports{}
	return nil
}

func (f *fleet) clients() (count int) {
	for _, w := range f.workers {
		count += w.holders + w.waiters + w.watchers
	}
	return count + f.mirrors
}

// settle waits until every lease that is not renewed any more has been lost.
func (f *fleet) settle(ctx context.Context) error {
	const defaultTTL = 10 * time.Second
	return sleep(ctx, max(f.ttl, defaultTTL)+time.Second)
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (f *fleet) close() {
	f.audience.close()
	for _, w := range f.workers {
		if w.cmd != nil {
			w.stdin.Close()
			<-w.exited
			_ = w.cmd.Wait() // takeReports has told of an early exit
		}
	}
	if f.admin != nil {
		f.admin.Close()
	}
	if f.throttle != nil {
		f.throttle.stop()
	}
	f.cluster.Close()
}
