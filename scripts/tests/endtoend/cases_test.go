package endtoend

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// What other lease services are known to have got wrong, and only real processes can show.

// A single node is killed and read at once: its first answers have everything.
func TestP9_ASingleNodeReadsWhatItHad(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	n := c.Nodes[0]
	token := c.API.Acquire("db", time.Hour)
	version := c.API.Put("k", token, "v").Number("version")
	for range 3 {
		c.Kill(n)
		c.Launch(n)
		var lease nodes.Reply
		poll.Eventually(t, "the node answers a read", func() bool {
			lease = n.Do("GET", "/v1/leases/db", "")
			return lease.Status != 0 && lease.Status != 503
		})
		if lease.Status != 200 || lease.Number("token") != token {
			t.Fatalf("the first answer: %s, want token %d", lease, token)
		}
		wantValue(c, "k", "v", version)
		nodes.Expect(t, "another holder", c.API.Do("POST", "/v1/leases/db/acquire", `{"holder":"b"}`), 409, "lease_held", "")
	}
}

// All nodes are stopped and started in turn under load. A client of the library
// sees no error and holders lose nothing; plain requests see 503 with a time to
// come back, or 504 for what was under way, from a node that answers.
func TestP10_ARollingRestart(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	kept := c.API.Acquire("kept", 20*time.Second)
	var stop atomic.Bool
	var done atomic.Int64
	var wg sync.WaitGroup
	for i := range 4 {
		cl := connect(c, c.Nodes[i%3])
		wg.Go(func() {
			for name := fmt.Sprint("w", i); !stop.Load(); done.Add(1) {
				g, err := cl.Grant(t.Context(), name, client.Holder(name), client.TTL(time.Minute))
				if err == nil {
					_, err = cl.Put(t.Context(), name, []byte(name), client.Write{Token: g.Token, Guard: client.Held})
				}
				if err == nil {
					_, err = cl.Renew(t.Context(), name, g.Token, 0)
				}
				if err == nil {
					_, err = cl.Release(t.Context(), name, g.Token)
				}
				if err != nil {
					t.Errorf("%s: %v", name, err)
					return
				}
				time.Sleep(10 * time.Millisecond) // the pace of a client
			}
		})
	}
	keeper := connect(c, c.Nodes[0])
	wg.Go(func() {
		for !stop.Load() {
			if _, err := keeper.Renew(t.Context(), "kept", kept, 0); err != nil {
				t.Errorf("kept: %v", err)
				return
			}
			time.Sleep(time.Second) // the pace of a holder
		}
	})
	var mu sync.Mutex
	answers := map[string]int{}
	for _, n := range c.Nodes {
		wg.Go(func() {
			for i := 0; !stop.Load(); i++ {
				a := n.Do("PUT", "/v1/kv/raw", "x", "Fencing-Token", fmt.Sprint(kept))
				mu.Lock()
				answers[fmt.Sprint(a.Status, " ", a.Text("code"))]++
				mu.Unlock()
				if a.Status == 503 && a.Header.Get("Retry-After") == "" || a.Status >= 400 && a.Status != 503 && a.Status != 504 {
					t.Errorf("a plain request to %s: %s", n.Name, a)
				}
				time.Sleep(5 * time.Millisecond) // the pace of a client
			}
		})
	}
	led := map[*nodes.Node]bool{}
	for _, n := range c.Nodes {
		led[c.Leader()] = true
		before := done.Load()
		poll.Eventually(t, "the load goes on", func() bool { return done.Load() > before+20 || t.Failed() })
		c.Terminate(n)
		c.Launch(n)
		c.AwaitReady(c.Nodes...)
	}
	led[c.Leader()] = true
	stop.Store(true)
	wg.Wait()
	wantHeld(c, "kept", kept)
	if len(led) < 2 {
		t.Error("leadership never moved: the fault did not land")
	}
	t.Logf("%d rounds by the library; plain requests: %v", done.Load(), answers)
}

// Eight programs take turns by the command line, each doing next to nothing. No time passes
// between two turns: the log entry that releases the lease also grants it.
func TestEightTurnsTakeNoTime(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	endpoints := c.Nodes[0].URL() + "," + c.Nodes[1].URL() + "," + c.Nodes[2].URL()
	first := c.API.Acquire("date", time.Hour)
	var wg sync.WaitGroup
	var inside atomic.Int64
	for range 8 {
		wg.Go(func() {
			code, token, errs := cli.Run(t, "", "acquire", "date", "--endpoints", endpoints, "--ttl", "1h", "--wait", "1m", "-o", "token")
			if code != cli.ExitDone || inside.Add(1) != 1 {
				t.Errorf("exit %d, %d inside: %s", code, inside.Load(), errs)
			}
			inside.Add(-1)
			if code, _, errs := cli.Run(t, "", "release", "date", "--endpoints", endpoints, "--token", strings.TrimSpace(token)); code != cli.ExitDone {
				t.Errorf("release: exit %d: %s", code, errs)
			}
		})
	}
	c.API.AwaitQueue("date", 8)
	c.API.Release("date", first)
	wg.Wait()
	entries := map[string][]uint64{}
	for _, e := range story(c, "date") {
		entries[string(e.Kind)] = append(entries[string(e.Kind)], e.Index)
	}
	if granted, released := entries["granted"], entries["released"]; len(granted) != 9 || len(released) != 9 || !slices.Equal(granted[1:], released[:8]) {
		t.Errorf("granted by entries %v, released by %v; want eight releases that each grant the next turn", granted, released)
	}
}

// B waits through a follower and C through the leader. Both nodes are killed, the
// follower first. Nobody is told of an error, and when the holder lets go at the
// new leader, B has the lease at once, then C.
func TestP12_WaitingThroughNodesThatDie(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	a := c.API.Acquire("db", time.Hour)
	leader, follower := c.Leader(), c.Follower()
	type grant struct {
		who   string
		token uint64
	}
	granted, failed := make(chan grant, 2), make(chan error, 2)
	for i, through := range []*nodes.Node{follower, leader} {
		cl, who := connect(c, through), string(rune('B'+i))
		go func() {
			g, err := cl.Grant(t.Context(), "db", client.Holder(who), client.TTL(time.Hour), client.Wait(5*time.Minute))
			if err != nil {
				failed <- fmt.Errorf("%s: %w", who, err)
				return
			}
			granted <- grant{who, g.Token}
		}()
		c.API.AwaitQueue("db", uint64(i+1))
	}
	next := func(want string) grant {
		t.Helper()
		select {
		case g := <-granted:
			if g.who != want {
				t.Fatalf("%s was granted the lease, want %s", g.who, want)
			}
			return g
		case err := <-failed:
			t.Fatal(err)
		case <-time.After(30 * time.Second):
			t.Fatalf("nobody was granted the lease, %s is next", want)
		}
		return grant{}
	}
	tickets := func() (tickets []uint64) {
		for _, e := range story(c, "db") {
			if e.Kind == "queued" {
				tickets = append(tickets, e.Ticket)
			}
		}
		return tickets
	}
	before := fmt.Sprint(tickets())
	c.Kill(follower)
	if c.Leader() != leader {
		t.Fatal("leadership moved too early")
	}
	c.Launch(follower) // two are needed to go on
	c.AwaitReady(follower)
	c.Kill(leader)
	c.Leader()
	// Both are back in line by their clients' own doing, well within the time that
	// a new leader waits for them.
	c.API.Acquire("clock", 6*time.Second)
	poll.Eventually(t, "six seconds have passed", func() bool { return c.Leader().Do("GET", "/v1/leases/clock", "").Body["held"] == false })
	select {
	case g := <-granted:
		t.Fatalf("%s was granted a lease that is held", g.who)
	case err := <-failed:
		t.Fatal(err)
	default:
	}
	c.API.AwaitQueue("db", 2)
	if after := fmt.Sprint(tickets()); after != before {
		t.Errorf("places in the queue: %s, were %s", after, before)
	}
	freed := c.API.Release("db", a).Header.Get("Fencepost-Index")
	b := next("B")
	if fmt.Sprint(b.token) != freed {
		t.Errorf("B was granted the lease by entry %d, want the release, entry %s", b.token, freed)
	}
	wantHeld(c, "db", b.token)
	if len(granted) != 0 {
		t.Fatal("both were granted the lease")
	}
	c.API.Release("db", b.token)
	wantHeld(c, "db", next("C").token)
}
