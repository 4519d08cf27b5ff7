//go:build linux

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"fencepost/client"
	"fencepost/scripts/cmd/chaos/load"
	"fencepost/scripts/cmd/chaos/testbed"
)

const (
	acceptanceTTL = 5 * time.Second
	perClient     = 10 // leases that one client renews
)

// acceptance is `chaos overload`: the nodes share one processor, the floods have another, and
// holders renew their leases through all of it. Its exit status is 1 if one of them lost a
// lease, if the leader changed, or if a flood was none. If it is told to kill the leader, leases
// may be lost, and exactly one new leader must follow.
func acceptance(args []string) (code int, err error) {
	s := new(settings)
	f := flag.NewFlagSet("overload", flag.ContinueOnError)
	f.StringVar(&s.bin, "bin", "bin/fencepost", "program under test")
	each := f.Duration("time", 10*time.Second, "of each flood but the first")
	first := f.Duration("mix", 30*time.Second, "of the first one: writes, acquisitions, lists and watches")
	holders := f.Int("holders", 500, "leases that are renewed")
	only := f.String("floods", "", "which, as mix,streams; all if empty")
	busy := f.Int("busy", 0, "how many endless loops share the nodes' processor")
	procs := f.Int("procs", 0, "the nodes' GOMAXPROCS; 0: Go's default")
	killAfter := f.Duration("kill-leader-after", 0, "kill the leader this long into the first flood; 0: never")
	f.BoolVar(&s.secure, "secure", false, secureUsage)
	if err := f.Parse(args); err != nil {
		return 2, err
	}
	if err := s.workDir(); err != nil {
		return 2, err
	}
	defer func() {
		if code == 0 {
			err = os.RemoveAll(s.work)
		} else {
			fmt.Println("logs:", s.work)
		}
	}()
	c, err := testbed.NewCluster(testbed.Config{Bin: s.bin, Dir: s.work, Size: 3, Secure: s.secure, Compact: true})
	if err != nil {
		return 2, err
	}
	ctx := context.Background()
	defer c.Close()
	if err := startPinned(ctx, c, *procs); err != nil {
		return 2, err
	}
	fmt.Printf("%d holders, %s\n", *holders, s.mode())
	h, err := startRenewers(ctx, c, *holders)
	if err != nil {
		return 2, err
	}
	defer h.close()
	for range *busy {
		stop, err := startBusyLoop()
		if err != nil {
			return 2, err
		}
		defer stop()
	}
	ok, floods := true, 0
	kill := *killAfter
	for _, f := range []flood{
		{load.FloodMix, 4000, *first}, {load.FloodRenewals, 200, *each}, {load.FloodRenewal, 4000, *each}, {load.FloodValues, 500, *each}, {load.FloodWatches, 9000, *each},
		{load.FloodMirrors, 4000, *each},
		{load.FloodIdle, 5000, *each}, {load.FloodHeaders, 2000, *each}, {load.FloodBodies, 1500, *each}, {load.FloodEndless, 200, *each},
		{load.FloodStreams, 200, *each}, {load.FloodUnreadStreams, 200, *each},
		{load.FloodRefusedStreams, 32, 2 * *each}, {load.FloodRefused, 4000, *each},
	} {
		if *only != "" && !slices.Contains(strings.Split(*only, ","), f.kind) {
			continue
		}
		passed, err := h.under(ctx, c, f, kill)
		if err != nil {
			return 2, err
		}
		kill = 0 // three nodes can spare only one
		ok, floods = ok && passed, floods+1
	}
	if *only != "" && floods != len(strings.Split(*only, ",")) {
		return 2, fmt.Errorf("-floods %s names an unknown flood, or one twice", *only)
	}
	lost := h.lostLeases()
	fmt.Printf("%d of %d leases lost\n", lost, *holders)
	for _, how := range c.Crashes() {
		fmt.Println(how)
	}
	lostWithoutKill := lost > 0 && *killAfter == 0
	if lostWithoutKill || !ok || len(c.Crashes()) > 0 {
		return 1, nil
	}
	return 0, nil
}

// A flood is one kind of load, from a number of connections, for some time.
type flood struct {
	kind        string
	connections int
	time        time.Duration
}

// renewers are clients that renew leases, and how long their renewals take.
type renewers struct {
	clients []*client.Client
	guard   *client.Lease // for writes
	token   uint64        // for the flood's

	mu       sync.Mutex // guards what follows
	lost     int
	renewals []time.Duration
	failed   int
}

func startRenewers(ctx context.Context, c *testbed.Cluster, leases int) (*renewers, error) {
	h := new(renewers)
	hooks := client.Hooks{Lost: func(*client.Lease, error) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.lost++
	}}
	for i := 0; i < leases; i += perClient {
		cl, err := c.Worker.NewClient(c.Endpoints(i/perClient), timed{h, &http.Transport{TLSClientConfig: c.Worker.TLS}}, client.WithHooks(hooks))
		if err != nil {
			return nil, err
		}
		h.clients = append(h.clients, cl)
		for j := range min(perClient, leases-i) {
			if _, err := cl.Acquire(ctx, fmt.Sprint("held/", i+j), client.TTL(acceptanceTTL)); err != nil {
				return nil, err
			}
		}
	}
	var err error
	if h.guard, err = h.clients[0].Acquire(ctx, "guard", client.TTL(time.Hour)); err != nil {
		return nil, err
	}
	forFlood, err := c.Flooder.NewDefaultClient(c.Endpoints(0))
	if err != nil {
		return nil, err
	}
	defer forFlood.Close()
	l, err := forFlood.Grant(ctx, load.FloodLease, client.Holder("flood"), client.TTL(time.Hour))
	if err != nil {
		return nil, err
	}
	h.token = l.Token
	value := []byte(strings.Repeat("v", 500<<10)) // to be asked for and not read
	for i := range 20 {
		if _, err := h.clients[0].Put(ctx, fmt.Sprint("large", i), value, h.guard.Guard(client.Held)); err != nil {
			return nil, err
		}
	}
	return h, nil
}

func (h *renewers) lostLeases() int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lost
}

func (h *renewers) close() {
	slog.SetLogLoggerLevel(slog.LevelError) // else a warning for each lease that ends here buries the result
	for _, c := range h.clients {
		c.Close()
	}
}

// timed measures renewals.
type timed struct {
	h    *renewers
	next http.RoundTripper
}

func (t timed) RoundTrip(r *http.Request) (*http.Response, error) {
	began := time.Now()
	resp, err := t.next.RoundTrip(r)
	if strings.HasSuffix(r.URL.Path, "/renew") {
		t.h.mu.Lock()
		defer t.h.mu.Unlock()
		t.h.renewals = append(t.h.renewals, time.Since(began))
		if err != nil || resp.StatusCode != http.StatusOK {
			t.h.failed++
		}
	}
	return resp, err
}

// under lets a flood come and go, and prints how the holders and the nodes got through it.
// It has passed if it landed, and the leader stayed. If killAfter is not 0, the leader is killed
// that long into the flood, and its successor must stay.
func (h *renewers) under(ctx context.Context, c *testbed.Cluster, f flood, killAfter time.Duration) (passed bool, err error) {
	if killAfter < 0 || killAfter >= f.time {
		return false, fmt.Errorf("-kill-leader-after %s is not within the first flood, which takes %s", killAfter, f.time)
	}
	h.mu.Lock()
	h.renewals, h.failed = nil, 0
	lost := h.lost
	h.mu.Unlock()
	before, err := c.Leader(ctx, 0)
	if err != nil {
		return false, err
	}
	wonBefore := electionsWon(c)
	if wonBefore == 0 {
		return false, errors.New("the nodes' logs don't show who won an election")
	}
	urls := c.Endpoints(0)
	if f.kind == load.FloodValues || f.kind == load.FloodWatches || f.kind == load.FloodMirrors {
		urls = []string{before.Node.URL()}
	}
	args := []string{"-kind", f.kind, "-connections", fmt.Sprint(f.connections), "-time", f.time.String(), "-token", fmt.Sprint(h.token)}
	wait, err := load.StartFlood(ctx, []string{"taskset", "-c", "1"}, c.Flooder, append(args, urls...))
	if err != nil {
		return false, err
	}
	wantLeaders := 0
	if killAfter > 0 {
		wantLeaders = 1
		time.Sleep(killAfter)
		if err := before.Node.Kill(); err != nil {
			return false, err
		}
	}
	r, err := wait()
	if err != nil {
		return false, err
	}
	recovery, err := h.recover(ctx)
	if err != nil {
		return false, err
	}
	leaders := electionsWon(c) - wonBefore
	h.mu.Lock()
	defer h.mu.Unlock()
	landed := r.Landed() >= f.connections
	fmt.Printf("%s, %d connections, %s: %d answered, %d refused, %d unknown, %d held, %d broken\n", f.kind, f.connections, f.time, r.Answered, r.Refused, r.Unknown, r.Held, r.Broken)
	if !landed {
		fmt.Println("  THE LOAD DID NOT LAND")
	}
	fmt.Printf("  leases lost %d; renewals %s, %d failed and were repeated\n", h.lost-lost, quantiles(h.renewals), h.failed)
	var refused []time.Duration
	for _, ms := range r.RefusedMS {
		refused = append(refused, time.Duration(ms)*time.Millisecond)
	}
	fmt.Printf("  refusals %s; %d leaders came and went; a write was quick again after %s\n", quantiles(refused), leaders, recovery.Round(time.Millisecond))
	for _, n := range c.Nodes {
		if n.Running() {
			fmt.Printf("  %s had %d MiB at most\n", n.Name, testbed.PeakMemory(n)>>10)
		}
	}
	if leaders != wantLeaders {
		fmt.Println("  THE LEADER CHANGED")
	}
	return landed && leaders == wantLeaders, nil
}

// recover is how long it takes until a write takes less than 100 ms.
func (h *renewers) recover(ctx context.Context) (time.Duration, error) {
	began := time.Now()
	for {
		sent := time.Now()
		_, err := h.clients[0].Put(ctx, "recovered", nil, h.guard.Guard(client.Held))
		if err != nil {
			return 0, fmt.Errorf("a write after the flood: %w", err)
		}
		if time.Since(sent) < 100*time.Millisecond {
			return time.Since(began), nil
		}
	}
}

func quantiles(all []time.Duration) string {
	if len(all) == 0 {
		return "none"
	}
	slices.Sort(all)
	at := func(percent int) time.Duration { return all[(len(all)-1)*percent/100].Round(time.Millisecond) }
	return fmt.Sprintf("%d: p50 %s, p99 %s, at most %s", len(all), at(50), at(99), at(100))
}
