package endtoend

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/clienttest"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// The fence holds against a superseded holder, through deletion and restart of
// every node; and numbers that are no tokens do no harm.
func TestP4_P5_P6_FenceOnRealProcesses(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	a := c.API.Acquire("job", time.Minute)
	nodes.Expect(t, "first write", c.API.Put("k", a, "a"), 200, "", "")
	c.API.Release("job", a)
	b := c.API.Acquire("job", time.Minute)
	if b <= a {
		t.Fatalf("token %d after %d", b, a)
	}
	// Before the new holder has written anything, the old one is refused.
	late := c.API.Put("k", a, "late")
	nodes.Expect(t, "superseded", late, 412, "stale_token", "not_on_record")
	if got, want := late.Text("detail"), fmt.Sprintf("token %d is stale: lease job was granted to test with token %d", a, b); got != want {
		t.Errorf("the late write is told %q, want %q", got, want)
	}
	nodes.Expect(t, "superseded, lease named", c.API.Put("k", a, "late", "Fencing-Lease", "job"), 412, "stale_token", "newer_issued")
	nodes.Expect(t, "new holder", c.API.Put("k", b, "b"), 200, "", "")
	stale := c.API.Put("k", a, "late")
	nodes.Expect(t, "superseded", stale, 412, "stale_token", "not_on_record")
	if stale.Number("watermark") != b {
		t.Fatalf("the refusal tells watermark %d, want %d", stale.Number("watermark"), b)
	}
	nodes.Expect(t, "delete", c.API.Do("DELETE", "/v1/kv/k", "", "Fencing-Token", fmt.Sprint(b)), 200, "", "")
	c.Kill(c.Nodes...)
	for _, n := range c.Nodes {
		c.Launch(n)
	}
	c.AwaitReady(c.Nodes...)
	stale = c.API.Put("k", a, "late")
	nodes.Expect(t, "after delete and restart", stale, 412, "stale_token", "not_on_record")
	if stale.Number("watermark") != b {
		t.Fatalf("after delete and restart the watermark is %d, want %d", stale.Number("watermark"), b)
	}
	nodes.Expect(t, "above the newest index", c.API.Put("k", 1<<50, "x"), 422, "token_not_issued", "")
	nodes.Expect(t, "an index that is no token", c.API.Put("k", b+1, "x"), 412, "stale_token", "not_on_record")
	nodes.Expect(t, "the next honest write", c.API.Put("k", b, "b2"), 200, "", "")
	if got := c.API.Do("GET", "/v1/kv/k", ""); got.Status != 200 || string(got.Raw) != "b2" {
		t.Fatalf("read back: %s", got)
	}

	var short uint64
	poll.Eventually(t, "a short lease is granted", func() bool { // a retried acquire may find it expired
		short = c.API.Do("POST", "/v1/leases/short/acquire", `{"holder":"test","ttl_ms":300}`).Number("token")
		return short != 0
	})
	poll.Eventually(t, "the short lease ends", func() bool { return c.Leader().Do("GET", "/v1/leases/short", "").Body["held"] == false })
	nodes.Expect(t, "held after expiry", c.API.Put("s", short, "x", "Fencing-Guard", "held"), 412, "stale_token", "not_held")
	nodes.Expect(t, "latest after expiry", c.API.Put("s", short, "x"), 200, "", "")
}

// Under load the leader is killed again and again: tokens rise, and what was
// acknowledged is there.
func TestP1_P9_KillTheLeaderUnderLoad(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	var stop atomic.Bool
	var wg sync.WaitGroup
	type written struct {
		value   string
		version uint64
	}
	const workers = 4
	last := make([]written, workers)
	counts := make([]atomic.Int64, workers)
	for w := range workers {
		wg.Go(func() {
			var token uint64
			name := fmt.Sprintf("w%d", w)
			for i := 0; !stop.Load(); i++ {
				next := c.API.Acquire(name, 30*time.Second)
				if next <= token {
					t.Errorf("%s: token %d after %d", name, next, token)
					return
				}
				token = next
				value := fmt.Sprintf("%s-%d", name, i)
				a := c.API.Put(name, token, value)
				if a.Status != 200 || a.Number("version") <= last[w].version {
					t.Errorf("%s: a write by the holder: %s after version %d", name, a, last[w].version)
					return
				}
				last[w] = written{value, a.Number("version")}
				if a := c.API.Release(name, token); a.Status != 200 {
					t.Errorf("%s: release: %s", name, a)
					return
				}
				counts[w].Add(1)
				time.Sleep(5 * time.Millisecond) // the pace of a client
			}
		})
	}
	for range 4 {
		before := counts[0].Load()
		l := c.Leader()
		time.Sleep(200 * time.Millisecond) // load for the kill to meet; nothing is decided by it
		c.Kill(l)
		c.Leader()
		c.Launch(l)
		c.AwaitReady(c.Nodes...)
		poll.Eventually(t, "the load goes on", func() bool { return counts[0].Load() > before || t.Failed() })
	}
	stop.Store(true)
	wg.Wait()
	for w := range workers {
		if got := c.API.Do("GET", fmt.Sprintf("/v1/kv/w%d", w), ""); string(got.Raw) != last[w].value {
			t.Errorf("w%d: read %q, the last acknowledged write was %q", w, got.Raw, last[w].value)
		}
		if counts[w].Load() == 0 {
			t.Errorf("worker %d did nothing", w)
		}
	}
}

// All nodes are killed at once and come back in any order, one of them late.
func TestP9_KillAllAtOnce(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	var newest uint64
	for round := range 3 {
		held := c.API.Acquire(fmt.Sprintf("held%d", round), time.Minute)
		nodes.Expect(t, "write", c.API.Put(fmt.Sprintf("k%d", round), held, fmt.Sprint(round)), 200, "", "")
		if held <= newest {
			t.Fatalf("token %d after %d", held, newest)
		}
		newest = held
		c.Kill(c.Nodes...)
		order := rand.Perm(3)
		c.Launch(c.Nodes[order[0]])
		c.Launch(c.Nodes[order[1]])
		c.AwaitReady(c.Nodes[order[0]], c.Nodes[order[1]])
		for i := range round + 1 {
			name := fmt.Sprintf("held%d", i)
			if a := c.API.Do("GET", "/v1/leases/"+name, ""); a.Body["held"] != true {
				t.Fatalf("round %d: %s: %s", round, name, a)
			}
			if a := c.API.Do("GET", fmt.Sprintf("/v1/kv/k%d", i), ""); string(a.Raw) != fmt.Sprint(i) {
				t.Fatalf("round %d: k%d: %s", round, i, a)
			}
		}
		c.Launch(c.Nodes[order[2]])
		c.AwaitReady(c.Nodes...)
	}
}

// The leader is stopped for longer than the TTL and goes on afterwards. The
// holder renews at the others and loses nothing.
func TestP7_HolderOutlivesAPausedLeader(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	const ttl = 4 * time.Second
	l := c.Leader()
	token := c.API.Acquire("job", ttl)
	var stop atomic.Bool
	var wg sync.WaitGroup
	var renewals atomic.Int64
	wg.Go(func() {
		for !stop.Load() {
			for _, n := range c.Nodes {
				if n == l {
					continue
				}
				a := n.Do("POST", "/v1/leases/job/renew", fmt.Sprintf(`{"token":%d}`, token))
				if a.Status == 409 {
					t.Errorf("a renewal was refused: %s", a)
					return
				}
				if a.Status == 200 {
					renewals.Add(1)
				}
			}
			time.Sleep(50 * time.Millisecond) // the pace of a client
		}
	})
	c.Pause(l)
	next := c.Leader()
	poll.Eventually(t, "a lease of the same TTL begins", func() bool {
		return next.Do("POST", "/v1/leases/clock/acquire", fmt.Sprintf(`{"holder":"test","ttl_ms":%d}`, ttl.Milliseconds())).Status == 200
	})
	poll.Eventually(t, "the pause is longer than the TTL, by the new leader's clock", func() bool {
		return next.Do("GET", "/v1/leases/clock", "").Body["held"] == false || t.Failed()
	})
	c.Resume(l)
	c.AwaitReady(c.Nodes...)
	before := renewals.Load()
	poll.Eventually(t, "renewals go on", func() bool { return renewals.Load() > before+5 || t.Failed() })
	stop.Store(true)
	wg.Wait()
	a := c.API.Do("GET", "/v1/leases/job", "")
	if a.Body["held"] != true || a.Number("token") != token {
		t.Fatalf("after the pause: %s", a)
	}
}

// A wiped node is a new node: it neither forms a second cluster nor votes as
// its former self, and takes its old name's place.
func TestP9_WipedNodeIsANewNode(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	token := c.API.Acquire("job", time.Minute)
	wiped := c.Follower()
	id := func(n *nodes.Node) (id, cluster string) {
		a := n.Do("GET", "/v1/cluster/formation", "")
		return a.Text("id"), a.Text("cluster_id")
	}
	oldID, cluster := id(wiped)
	c.Kill(wiped)
	if err := os.RemoveAll(wiped.Dir); err != nil {
		t.Fatal(err)
	}
	c.Launch(wiped)
	c.AwaitReady(wiped)
	newID, newCluster := id(wiped)
	if newID == oldID || newCluster != cluster {
		t.Fatalf("id %s, was %s; cluster %s, was %s", newID, oldID, newCluster, cluster)
	}
	poll.Eventually(t, "it is a voter in its old name's place", func() bool {
		voters, others := 0, 0
		for _, m := range c.API.Do("GET", "/v1/cluster", "").List("nodes") {
			if m["id"] == oldID {
				others++
			}
			if m["role"] == "voter" {
				voters++
			}
		}
		return voters == 3 && others == 0
	})
	// It counts now: with it and one other the cluster goes on.
	l := c.Leader()
	if l == wiped {
		l = c.Follower()
	}
	c.Kill(l)
	if a := c.API.Do("GET", "/v1/leases/job", ""); a.Number("token") != token {
		t.Fatalf("after the replacement: %s", a)
	}
}

// A stop by SIGTERM leaves no process and no port, and ends with 0.
func TestStopLeavesNothing(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	for _, n := range c.Nodes {
		c.Terminate(n)
		if code := n.ExitState().ExitCode(); code != 0 {
			t.Errorf("%s ended with %d", n.Name, code)
		}
		for _, addr := range []string{n.HTTP, n.Raft} {
			l, err := net.Listen("tcp", addr)
			if err != nil {
				t.Errorf("%s is still taken: %v", addr, err)
				continue
			}
			l.Close()
		}
		if left, _ := filepath.Glob(filepath.Join(n.Dir, "*.tmp")); len(left) > 0 {
			t.Errorf("left behind: %v", left)
		}
	}
}

// The count stays exact although the leader is killed halfway, and the holder keeps its lease.
func TestP11_DeleteByPrefixOverAFailover(t *testing.T) {
	if testing.Short() {
		t.Skip("long")
	}
	t.Parallel()
	const count = 30_000
	c := testtools.StartNodes(t, 3)
	token := c.API.Acquire("a", time.Hour)
	c.API.FillKeys(token, "t/", count)
	fp, err := client.New(c.URLs())
	if err != nil {
		t.Fatal(err)
	}
	defer fp.Close()
	steps := 0
	sum, err := fp.DeletePrefix(t.Context(), "t/", client.DeletePrefixOptions{Progress: func(*wire.DeletedPrefix) error {
		if steps++; steps == 10 {
			c.Kill(c.Leader())
		}
		return nil
	}})
	if err != nil || sum.Count != count || sum.Bytes != 5*count || steps != 30 {
		t.Fatalf("got %+v in %d steps, %v; want %d keys in 30", sum, steps, err, count)
	}
	if left := c.API.Do("GET", "/v1/kv", "").List("keys"); len(left) > 0 {
		t.Errorf("%d keys are left", len(left))
	}
	c.API.Do("POST", "/v1/leases/a/renew", fmt.Sprintf(`{"token":%d}`, token))
}

// With real processes: a lease of 15 s outlasts each node being stopped in turn,
// followers and leaders, for longer than its TTL; with all of them stopped its
// holder is told before the TTL from the last renewal is over.
func TestP7_LeaseIsKeptWhileNodesStop(t *testing.T) {
	if testing.Short() {
		t.Skip("long: waits for three TTLs")
	}
	t.Parallel()
	const ttl = 15 * time.Second
	c := testtools.StartNodes(t, 3, "--heartbeat-timeout", "1s", "--election-timeout", "1s", "--leader-lease", "1s")
	cl := connect(c, c.Leader())
	l, err := cl.Acquire(t.Context(), "db", client.TTL(ttl))
	if err != nil {
		t.Fatal(err)
	}
	for _, n := range []*nodes.Node{c.Follower(), c.Leader()} {
		c.Pause(n)
		select {
		case <-l.Lost():
			t.Fatalf("lost while %s was stopped: %v", n.Name, l.Err())
		case <-time.After(ttl + time.Second):
		}
		c.Resume(n)
		c.AwaitReady(c.Nodes...)
	}
	if r, err := cl.GetLease(t.Context(), "db"); err != nil || r.Token != l.Token() || !r.Held {
		t.Fatalf("got %+v, %v; want token %d", r, err, l.Token())
	}
	for _, n := range c.Nodes {
		c.Pause(n)
	}
	select {
	case <-l.Lost():
		// The deadline is the TTL from the last good sending, less a tenth.
		if late := time.Since(l.Deadline()); late >= ttl/10 {
			t.Errorf("told %s after the local deadline, so not within the TTL", late)
		}
	case <-time.After(2 * ttl):
		t.Error("not lost, with nobody to renew it")
	}
	if !errors.Is(context.Cause(l.Context()), client.ErrLost) {
		t.Errorf("cause %v", context.Cause(l.Context()))
	}
	for _, n := range c.Nodes {
		c.Resume(n)
	}
	c.AwaitReady(c.Nodes...)
	before := l.Err()
	if _, err := cl.Put(t.Context(), "k", []byte("old"), l.Guard(client.Held)); !errors.Is(err, client.ErrLost) || l.Err() != before {
		t.Errorf("after all have come back: %v", err)
	}
}

func TestOnceInEachPeriodWhileLeadersAreKilled(t *testing.T) {
	if testing.Short() {
		t.Skip("200 periods take long")
	}
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	var clients []*client.Client
	for range 3 {
		cl, err := client.New(c.URLs(), client.WithPatience(2*time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { cl.Close() })
		clients = append(clients, cl)
	}
	clienttest.FirePeriods(t, c, 9, func(machine int, now time.Time, job func(string) error) error {
		once := client.Once{Per: 24 * time.Hour, Now: func() time.Time { return now }}
		_, _, err := clients[machine].DoOnce(t.Context(), "daily", once, func(_ context.Context, _ *client.Lease, run client.OnceRun) error {
			return job(run.Period.Format(time.RFC3339))
		}, client.TTL(2*time.Minute))
		return err
	})
}
