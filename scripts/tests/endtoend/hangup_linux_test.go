package endtoend

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

// The waiter sends one more byte before it disconnects. net/http then stops watching the
// connection, which holds open the window in which only the kernel knows of the disconnect.
func TestP12_AWaiterThatHasJustDisconnectedDoesNotKeepTheLease(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 3, "--waiter-grace", "100ms")
	for name, n := range map[string]*nodes.Node{"at-leader": c.Leader(), "at-follower": c.Follower()} {
		token := c.API.Acquire(name, time.Hour)
		conn, err := net.Dial("tcp", strings.TrimPrefix(n.URL(), "http://"))
		if err != nil {
			t.Fatal(err)
		}
		const body = `{"holder":"gone","ttl_ms":3600000,"wait_ms":300000}`
		fmt.Fprintf(conn, "POST /v1/leases/%s/acquire HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", name, len(body), body)
		poll.Eventually(t, "a waiter "+name, func() bool { return n.Do("GET", "/v1/leases/"+name, "").Number("queue_length") == 1 })
		fmt.Fprint(conn, "\n")
		conn.Close()
		c.API.Release(name, token)
		poll.Eventually(t, "the grant "+name+" is taken back", func() bool {
			l := n.Do("GET", "/v1/leases/"+name, "")
			return l.Number("last_token") > token && l.Number("token") == 0
		})
	}
}

// Here the bytes after the request exceed the buffer of net/http, to the same effect.
func TestP12_AnAcquireThatDoesNotWaitIsCheckedForADisconnectToo(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1, "--waiter-grace", "100ms")
	n := c.Leader()
	conn, err := net.Dial("tcp", strings.TrimPrefix(n.URL(), "http://"))
	if err != nil {
		t.Fatal(err)
	}
	const body = `{"holder":"gone","ttl_ms":3600000}`
	c.Pause(n)
	fmt.Fprintf(conn, "POST /v1/leases/l/acquire HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
	fmt.Fprint(conn, strings.Repeat("\n", 8<<10))
	conn.Close()
	c.Resume(n)
	poll.Eventually(t, "the grant is taken back", func() bool {
		l := n.Do("GET", "/v1/leases/l", "")
		return l.Status == 200 && l.Number("last_token") > 0 && l.Number("token") == 0
	})
}
