package endtoend

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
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

// Here the node stops reading at the bytes after the request, to the same effect: they exceed the
// buffer of net/http, or are no line of a stream.
func TestP12_AnAcquireThatDoesNotWaitIsCheckedForADisconnectToo(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1, "--waiter-grace", "100ms")
	n := c.Leader()
	const acquire = `{"holder":"gone","ttl_ms":3600000}`
	plain := func(target, body string) string {
		return fmt.Sprintf("%s HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n%s", target, len(body), body)
	}
	for name, request := range map[string]string{
		"plain":    plain("POST /v1/leases/plain/acquire", acquire),
		"tf/state": plain("LOCK /tf/state?ttl=1h", `{"ID":"a","Who":"gone"}`),
		"stream":   `{"id":1,"op":"acquire","name":"stream","idempotency_key":"a","body":` + acquire + "}\n",
	} {
		conn, err := net.Dial("tcp", strings.TrimPrefix(n.URL(), "http://"))
		if err != nil {
			t.Fatal(err)
		}
		if name == "stream" {
			upgradeToStream(t, conn)
		}
		c.Pause(n)
		fmt.Fprint(conn, request, strings.Repeat("x\n", 4<<10))
		conn.Close()
		c.Resume(n)
		poll.Eventually(t, "the grant of "+name+" is taken back", func() bool {
			l := n.Do("GET", "/v1/leases/"+name, "")
			return l.Status == http.StatusOK && l.Number("last_token") > 0 && l.Number("token") == 0
		})
	}
}

func upgradeToStream(t *testing.T, conn net.Conn) {
	t.Helper()
	fmt.Fprint(conn, "GET /v1/stream HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: fencepost/1\r\n\r\n")
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil || response.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("opening a stream: got %v, %v", response, err)
	}
}
