package main

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
)

// The waiter sends one more byte before it disconnects. net/http then stops watching the
// connection, which holds open the window in which only the kernel knows of the disconnect.
func TestP12_AWaiterThatHasJustDisconnectedDoesNotKeepTheLease(t *testing.T) {
	t.Parallel()
	c := startProcesses(t, 3, "--waiter-grace", "100ms")
	for name, n := range map[string]*process{"at-leader": c.leader(), "at-follower": c.follower()} {
		token := c.mustAcquire(name, time.Hour)
		conn, err := net.Dial("tcp", strings.TrimPrefix(n.url, "http://"))
		if err != nil {
			t.Fatal(err)
		}
		const body = `{"holder":"gone","ttl_ms":3600000,"wait_ms":300000}`
		fmt.Fprintf(conn, "POST /v1/leases/%s/acquire HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", name, len(body), body)
		poll.Eventually(t, "a waiter "+name, func() bool { return c.get(n, "/v1/leases/"+name).number("queue_length") == 1 })
		fmt.Fprint(conn, "\n")
		conn.Close()
		c.release(name, token)
		poll.Eventually(t, "the grant "+name+" is taken back", func() bool {
			l := c.get(n, "/v1/leases/"+name)
			return l.number("last_token") > token && l.number("token") == 0
		})
	}
}
