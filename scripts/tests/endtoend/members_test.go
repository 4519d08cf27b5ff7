package endtoend

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/cli"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// addNode starts one more server that knows the others, and waits until it has a vote.
func addNode(c *nodes.TestCluster) *nodes.Node {
	c.T.Helper()
	n, err := c.Add()
	if err != nil {
		c.T.Fatal(err)
	}
	c.Launch(n)
	c.AwaitReady(n)
	awaitRole(c, n.Name, "voter")
	return n
}

// member is what the leader says of a node; nil: it is no member.
func member(c *nodes.TestCluster, name string) map[string]any {
	for _, m := range c.API.Do("GET", "/v1/cluster", "").List("nodes") {
		if m["name"] == name {
			return m
		}
	}
	return nil
}

func awaitRole(c *nodes.TestCluster, name, role string) {
	c.T.Helper()
	poll.Eventually(c.T, name+" is a "+role, func() bool {
		m := member(c, name)
		return m != nil && m["role"] == role && m["healthy"] == true
	})
}

// removeMember ends a membership through any node. A repetition after an answer that told
// nothing may find it done.
func removeMember(c *nodes.TestCluster, name string) {
	c.T.Helper()
	if a := c.API.Do("DELETE", "/v1/cluster/members/"+name, ""); a.Status != 200 && a.Status != 404 {
		c.T.Fatalf("remove %s: %s", name, a)
	}
}

// undisturbed marks where the nodes' logs are; the returned function fails the test if
// their term has risen though none of them stood for election. One that does on a busy
// machine is nobody's fault.
func undisturbed(c *nodes.TestCluster) (check func()) {
	c.T.Helper()
	at := map[*nodes.Node]int{}
	logOf := func(n *nodes.Node) []byte {
		b, err := os.ReadFile(n.Log)
		if err != nil {
			c.T.Fatal(err)
		}
		return b
	}
	for _, n := range c.Nodes {
		at[n] = len(logOf(n))
	}
	term := c.Leader().Do("GET", "/v1/cluster", "").Number("term")
	return func() {
		c.T.Helper()
		now := c.Leader().Do("GET", "/v1/cluster", "").Number("term")
		own := false
		for n, from := range at {
			own = own || bytes.Contains(logOf(n)[from:], []byte("starting election"))
		}
		if now != term && !own {
			c.T.Errorf("term %d, was %d: a node that was removed disturbs the others", now, term)
		}
	}
}

// The leader is removed under load: it hands over, nothing that was acknowledged is
// lost, and the process that goes on running disturbs nobody, answers nothing, says
// why, and stays out over a restart. Wiped, it is a member again.
func TestP9_RemovingTheLeader(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	load := startSteadyLoad(t, c, 3)
	removed := c.Leader()
	load.advance(20)
	removeMember(c, removed.Name)
	all := c.Nodes
	c.Forget(removed)
	next := c.Leader()
	load.advance(20)
	if m := member(c, removed.Name); m != nil {
		t.Fatalf("still listed: %v", m)
	}
	nodes.Expect(t, "once more", c.API.Do("DELETE", "/v1/cluster/members/"+removed.Name, ""), 404, "not_found", "")
	saysSo := func(when string) {
		t.Helper()
		poll.Eventually(t, when+" it says that it was removed", func() bool {
			ready := removed.Do("GET", "/readyz", "")
			live := removed.Do("GET", "/livez", "")
			status := removed.Do("GET", "/v1/cluster", "")
			return ready.Status == 503 && strings.Contains(ready.Text("detail"), "removed") &&
				live.Status == 200 && status.Body["removed"] == true
		})
		for _, path := range []string{"/v1/kv/steady/0", "/v1/kv/steady/0?consistency=stale", "/v1/leases/steady-0?consistency=stale"} {
			nodes.Expect(t, when+" GET "+path, removed.Do("GET", path, ""), 503, "no_leader", "")
		}
	}
	saysSo("while it runs")
	check := undisturbed(c)
	c.Kill(removed)
	c.Launch(removed)
	saysSo("restarted")
	load.advance(20)
	check()
	out, code := cli.RunAt(t, []*nodes.Node{removed, next}, "cluster", "status")
	if code != 0 || !strings.Contains(out, "REMOVED: "+removed.URL()) || !strings.Contains(out, next.Name) {
		t.Errorf("cluster status: %d\n%s", code, out)
	}
	if out, code := cli.RunAt(t, []*nodes.Node{next}, "cluster", "join", removed.URL()); code != 1 || !strings.Contains(out, "was removed from its cluster") {
		t.Errorf("cluster join: %d\n%s", code, out)
	}
	if out, code := cli.RunAt(t, []*nodes.Node{next}, "cluster", "join", next.URL()); code != 0 || !strings.Contains(out, "is a member") {
		t.Errorf("cluster join of a member: %d\n%s", code, out)
	}
	if log, _ := os.ReadFile(removed.Log); !bytes.Contains(log, []byte("this node was removed from its cluster")) {
		t.Error("its log does not say that it was removed")
	}
	c.Kill(removed)
	if err := os.RemoveAll(removed.Dir); err != nil {
		t.Fatal(err)
	}
	c.Nodes = all
	c.Launch(removed)
	c.AwaitReady(removed)
	awaitRole(c, removed.Name, "voter")
	load.finish()
}

// A node that was away when it was removed learns it when it comes back.
func TestRemovedWhileItWasAway(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	c.AwaitHealthy()
	away := c.Follower()
	c.Kill(away)
	poll.Eventually(t, "the leader sees it gone", func() bool { return member(c, away.Name)["healthy"] == false })
	removeMember(c, away.Name)
	c.Forget(away)
	check := undisturbed(c)
	c.Launch(away)
	poll.Eventually(t, "it says that it was removed", func() bool { return away.Do("GET", "/v1/cluster", "").Body["removed"] == true })
	if m := member(c, away.Name); m != nil {
		t.Fatalf("it has joined by itself: %v", m)
	}
	check()
}

// Members are added while they cannot be reached: they get no vote, writes go on with
// one good node down, and they are removed again.
func TestUnreachableMembersCostNothing(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	token := c.API.Acquire("job", time.Minute)
	ports := testtools.Ports(t, 4)
	for i, name := range []string{"n4", "n5"} {
		body := fmt.Sprintf(`{"name":%q,"id":"%s-dead","raft_addr":"127.0.0.1:%d","http_addr":"127.0.0.1:%d"}`, name, name, ports[2*i], ports[2*i+1])
		nodes.Expect(t, "add "+name, c.API.Do("POST", "/v1/cluster/members", body), 200, "", "")
	}
	victim := c.Follower()
	c.Kill(victim)
	nodes.Expect(t, "write with one good node down", c.API.Put("k", token, "v"), 200, "", "")
	for _, name := range []string{"n4", "n5"} {
		if m := member(c, name); m["role"] != "nonvoter" || m["healthy"] == true {
			t.Errorf("%s: %v", name, m)
		}
	}
	out, _ := cli.RunAt(t, c.Nodes, "cluster", "status")
	if !strings.Contains(out, "WARNING: one more failure") {
		t.Errorf("cluster status does not warn:\n%s", out)
	}
	for _, n := range c.Nodes {
		if n == victim {
			continue
		}
		nodes.Expect(t, "a voter that is needed", c.API.Do("DELETE", "/v1/cluster/members/"+n.Name, ""), 409, "would_lose_quorum", "")
	}
	for _, name := range []string{"n4", "n5"} {
		removeMember(c, name)
	}
	nodes.Expect(t, "write afterwards", c.API.Put("k", token, "w"), 200, "", "")
}

// A node comes back with other addresses; they are recorded, and used: with it and one
// other the cluster goes on. One after the other, all nodes move.
func TestAddressesChangeWithoutSurgery(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	c.AwaitHealthy()
	token := c.API.Acquire("job", time.Minute)
	first := c.URLs()
	for i, n := range c.Nodes {
		c.Terminate(n)
		ports := testtools.Ports(t, 2)
		n.HTTP, n.Raft = fmt.Sprintf("127.0.0.1:%d", ports[0]), fmt.Sprintf("127.0.0.1:%d", ports[1])
		peers := slices.Clone(first)
		peers[i] = n.URL()
		n.SetPeers(peers)
		c.Launch(n)
		c.AwaitReady(n)
		poll.Eventually(t, n.Name+" is recorded anew", func() bool {
			m := member(c, n.Name)
			return m["http_addr"] == n.HTTP && m["raft_addr"] == n.Raft && m["healthy"] == true && m["role"] == "voter"
		})
	}
	l := c.Leader()
	c.Kill(l)
	c.Leader()
	nodes.Expect(t, "write after a failover between new addresses", c.API.Put("k", token, "v"), 200, "", "")
	c.Launch(l)
	c.AwaitReady(c.Nodes...)
}

// Leadership goes where it is sent, by every node that is asked, and nowhere else.
func TestTransfer(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	load := startSteadyLoad(t, c, 2)
	for range 2 {
		for _, n := range c.Nodes {
			load.advance(3)
			out, code := cli.RunAt(t, c.Nodes, "cluster", "transfer", n.Name)
			if code != 0 || out != n.Name+" leads\n" {
				t.Fatalf("transfer to %s: %d %s", n.Name, code, out)
			}
			nodes.Expect(t, "to the leader itself", c.API.Do("POST", "/v1/cluster/transfer", fmt.Sprintf(`{"to":%q}`, n.Name)), 200, "", "")
		}
	}
	before := c.Leader()
	if a := c.API.Do("POST", "/v1/cluster/transfer", ""); a.Status != 200 || a.Text("leader") == before.Name {
		t.Errorf("to anybody: %s, was %s", a, before.Name)
	}
	load.finish()
	nodes.Expect(t, "to nobody", c.API.Do("POST", "/v1/cluster/transfer", `{"to":"n9"}`), 404, "not_found", "")
	down := c.Follower()
	c.Pause(down)
	nodes.Expect(t, "to one that stands still", c.Leader().Do("POST", "/v1/cluster/transfer", fmt.Sprintf(`{"to":%q}`, down.Name)), 409, "not_eligible", "")
	c.Resume(down)
}

// L and F1 have acknowledged what F2 has never seen. F1 is wiped and comes back under
// its name, and L dies: F2 and the new F1 are two of three by their names, and must
// not go on without what was acknowledged. With L back all of it is there.
func TestP9_WipedVoterDoesNotVote(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	c.AwaitHealthy()
	l := c.Leader()
	var f1, f2 *nodes.Node
	for _, n := range c.Nodes {
		if n != l && f1 == nil {
			f1 = n
		} else if n != l {
			f2 = n
		}
	}
	token := c.API.Acquire("job", time.Minute)
	c.Pause(f2)
	for i := range 20 {
		poll.Eventually(t, "the write is acknowledged", func() bool {
			return l.Do("PUT", fmt.Sprintf("/v1/kv/k%d", i), "acknowledged", "Fencing-Token", fmt.Sprint(token)).Status == 200
		})
	}
	c.Kill(f1)
	if err := os.RemoveAll(f1.Dir); err != nil {
		t.Fatal(err)
	}
	c.Launch(f1)
	c.Kill(l)
	c.Resume(f2)
	poll.Eventually(t, "f2 knows no leader", func() bool { return f2.Do("GET", "/readyz", "").Status == 503 })
	poll.Eventually(t, "f1 waits for a cluster", func() bool {
		log, _ := os.ReadFile(f1.Log)
		return bytes.Contains(log, []byte("waiting for a cluster"))
	})
	poll.Eventually(t, "f1 answers", func() bool { return f1.Do("GET", "/readyz", "").Status == 503 })
	deadline := time.Now().Add(5 * time.Second) // twenty elections' time
	for time.Now().Before(deadline) {
		for _, n := range []*nodes.Node{f1, f2} {
			if a := n.Do("PUT", "/v1/kv/k0", "late", "Fencing-Token", fmt.Sprint(token)); a.Status != 503 {
				t.Fatalf("%s goes on without what was acknowledged: %s", n.Name, a)
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
	c.Launch(l)
	c.AwaitReady(c.Nodes...)
	awaitRole(c, f1.Name, "voter")
	for i := range 20 {
		if a := c.API.Do("GET", fmt.Sprintf("/v1/kv/k%d", i), ""); string(a.Raw) != "acknowledged" {
			t.Fatalf("k%d is lost: %s", i, a)
		}
	}
	if next := c.API.Acquire("other", time.Minute); next <= token {
		t.Fatalf("token %d after %d", next, token)
	}
}

// From three to five members and back to three, with every first node replaced, under
// load: no call fails, tokens rise, and all that was acknowledged is there.
func TestP1_P9_EveryNodeReplacedUnderLoad(t *testing.T) {
	if testing.Short() {
		t.Skip("long: starts six nodes, one after the other")
	}
	t.Parallel()
	c := testtools.StartStable(t)
	first := append([]*nodes.Node(nil), c.Nodes...)
	load := startSteadyLoad(t, c, 3)
	load.advance(5)
	for range 2 {
		load.follow(addNode(c))
		load.advance(5)
	}
	replace := func(old *nodes.Node) {
		t.Helper()
		out, code := cli.RunAt(t, c.Nodes, "cluster", "remove", old.Name)
		if code != 0 {
			t.Fatalf("remove %s: %d %s", old.Name, code, out)
		}
		load.advance(5)
		c.Terminate(old)
		c.Forget(old)
		load.advance(5)
	}
	replace(first[0])
	replace(first[1])
	load.follow(addNode(c))
	load.advance(5)
	replace(first[2])
	for _, n := range first {
		if m := member(c, n.Name); m != nil {
			t.Errorf("%s is still a member: %v", n.Name, m)
		}
	}
	c.AwaitReady(c.Nodes...)
	load.finish()
}

// The nodes are removed one after the other, each while it leads, and all stay among the endpoints.
func TestRemovingTheLastMemberIsRefused(t *testing.T) {
	if testing.Short() {
		t.Skip("not in a short run")
	}
	t.Parallel()
	c := testtools.StartStable(t)
	first := c.Leader()
	urls := []string{first.URL()}
	for _, n := range c.Nodes {
		urls = append(urls, n.URL())
	}
	all := "--endpoints=" + strings.Join(urls, ",")
	remove := func(n *nodes.Node) {
		removeMember(c, n.Name)
		c.Forget(n)
		c.AwaitHealthy()
	}
	remove(first)
	remove(c.Leader())
	poll.Eventually(t, "the first knows that it was removed", func() bool { return first.Do("GET", "/v1/cluster", "").Body["removed"] == true })
	cli.Expect(t, cli.ExitUnavailable, "Put a running member into --endpoints", "cluster", "remove", c.Nodes[0].Name, "--endpoints="+first.URL())
	for _, force := range []string{"--force=false", "--force"} {
		out := cli.Expect(t, 1, "it is the last voter, which not even --force removes", "cluster", "remove", c.Nodes[0].Name, force, all)
		if strings.Count(out, "--force") != 1 {
			t.Errorf("the advice is to force it: %s", out)
		}
	}
}

// Clients poll the members. If each poll probed the other nodes, one dead node would hold up all of them.
func TestClientsListTheMembersWithoutProbes(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3)
	c.AwaitHealthy()
	status := func(header ...string) (listed, probed int) {
		for _, n := range c.Nodes[0].Do("GET", "/v1/cluster?consistency=stale", "", header...).List("nodes") {
			listed++
			if n["name"] != c.Nodes[0].Name && n["healthy"] == true {
				probed++
			}
		}
		return listed, probed
	}
	poll.Eventually(t, "a full status has probed both peers", func() bool { _, probed := status(); return probed == 2 })
	if listed, probed := status(wire.HeaderPrefer, wire.PreferMinimal); listed != 3 || probed != 0 {
		t.Errorf("got %d members, %d of them probed; want 3 and 0", listed, probed)
	}

	var prefer atomic.Value
	fake := http.NewServeMux()
	fake.HandleFunc("GET /v1/cluster", func(_ http.ResponseWriter, r *http.Request) {
		prefer.Store(r.Header.Get(wire.HeaderPrefer))
	})
	n := httptest.NewServer(fake)
	defer n.Close()
	cl, err := client.New([]string{n.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	poll.Eventually(t, "the client asks for the members", func() bool {
		cl.Get(t.Context(), "k") // only a client in use does
		return prefer.Load() != nil
	})
	if got := prefer.Load(); got != wire.PreferMinimal {
		t.Errorf("the client prefers %q", got)
	}
}
