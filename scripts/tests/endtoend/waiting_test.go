package endtoend

import (
	"fmt"
	"io"
	"net"
	"strconv"
	"sync"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// Eight wait through different nodes while the leader is killed twice: they are
// granted the lease in the order in which they came, none is told of an error,
// and each hand-off is the entry of the release.
func TestP12_EightWaitersOverTwoKills(t *testing.T) {
	t.Parallel()
	const waiters = 8
	c := testtools.StartStable(t)
	holder := c.API.Acquire("db", time.Hour)
	type grant struct {
		i     int
		token uint64
	}
	granted := make(chan grant, waiters)
	var wg sync.WaitGroup
	for i := range waiters {
		cl := connect(c, c.Nodes[i%len(c.Nodes)])
		wg.Go(func() {
			g, err := cl.Grant(t.Context(), "db", client.Holder(fmt.Sprint(i)), client.TTL(time.Hour), client.Wait(time.Hour/12))
			if err != nil {
				t.Errorf("waiter %d: %v", i, err)
				granted <- grant{i: i}
				return
			}
			granted <- grant{i, g.Token}
		})
		c.API.AwaitQueue("db", uint64(i+1))
	}
	for want := range waiters {
		if want == 2 || want == 5 {
			l := c.Leader()
			c.Kill(l)
			c.Leader()
			c.Launch(l)
			c.AwaitReady(l)
		}
		freed := c.Leader().Do("POST", "/v1/leases/db/release", fmt.Sprintf(`{"token":%d}`, holder))
		if freed.Status != 200 || freed.Body["released"] != true {
			t.Fatalf("release %d: %s", want, freed)
		}
		g := <-granted
		if g.i != want {
			t.Fatalf("waiter %d was granted the lease, %d is next", g.i, want)
		}
		if index := freed.Header.Get("Fencepost-Index"); index != strconv.FormatUint(g.token, 10) {
			t.Errorf("hand-off %d: token %d, and the release was entry %s", want, g.token, index)
		}
		holder = g.token
	}
	wg.Wait()
}

// Thousands of clients that wait, through all nodes, and go away without a word
// leave nothing behind.
func TestAbandonedRequestsLeaveNothing(t *testing.T) {
	t.Parallel()
	// They come in groups that admission control takes at once, so a slow node turns none away.
	const group = 50
	abandoned := 2000
	if testing.Short() {
		abandoned = 400
	}
	// Nobody else is to lead meanwhile, on a busy machine either: that would end the waits.
	c := testtools.StartNodes(t, 3, "--heartbeat-timeout", "5s", "--election-timeout", "5s", "--leader-lease", "5s")
	c.API.Acquire("db", time.Hour)
	type counts struct{ goroutines, files int }
	count := func(n *nodes.Node) counts {
		return counts{c.API.Metric(n, "go_goroutines"), c.API.Metric(n, "process_open_fds")}
	}
	before := map[*nodes.Node]counts{}
	for _, n := range c.Nodes {
		before[n] = count(n)
	}
	conns := make([]net.Conn, abandoned)
	for i := range conns {
		n := c.Nodes[i%len(c.Nodes)]
		conn, err := net.Dial("tcp", n.HTTP)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conns[i] = conn
		const body = `{"holder":"gone","wait_ms":300000}`
		if _, err := fmt.Fprintf(conn, "POST /v1/leases/db/acquire HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", len(body), body); err != nil {
			t.Fatal(err)
		}
		if (i+1)%group == 0 {
			c.API.AwaitQueue("db", uint64(i+1))
		}
	}
	for _, conn := range conns {
		if err := conn.SetReadDeadline(time.Now()); err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Read(make([]byte, 1)); err == nil || err == io.EOF {
			t.Fatalf("one of them does not wait: %v", err)
		}
	}
	left := time.Now()
	for _, conn := range conns {
		conn.Close()
	}
	for _, n := range c.Nodes {
		const slack = 40 // connections between the nodes come and go
		poll.Eventually(t, n.Name+" is as it was", func() bool {
			now := count(n)
			return c.API.Metric(n, "fencepost_waiters") == 0 && now.goroutines <= before[n].goroutines+slack && now.files <= before[n].files+slack
		})
	}
	t.Logf("all was as before %s after they left", time.Since(left).Round(10*time.Millisecond))
}

// A client waits through a follower that stalls, and leaves. The lease isn't given to it for
// a whole TTL: the queue moves on.
func TestP12_AGrantThatAStalledNodeCannotDeliver(t *testing.T) {
	t.Parallel()
	c := testtools.StartStable(t)
	holder := c.API.Acquire("db", time.Hour)
	leader, follower := c.Leader(), c.Follower()
	conn, err := net.Dial("tcp", follower.HTTP)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	const body = `{"holder":"gone","ttl_ms":3600000,"wait_ms":300000}`
	if _, err := fmt.Fprintf(conn, "POST /v1/leases/db/acquire HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", len(body), body); err != nil {
		t.Fatal(err)
	}
	c.API.AwaitQueue("db", 1)
	c.Pause(follower)
	defer c.Resume(follower)
	conn.Close()
	nodes.Expect(t, "release", leader.Do("POST", "/v1/leases/db/release", fmt.Sprintf(`{"token":%d}`, holder)), 200, "", "")
	poll.Eventually(t, "somebody else gets the lease", func() bool {
		return leader.Do("POST", "/v1/leases/db/acquire", `{"holder":"next"}`).Status == 200
	})
}
