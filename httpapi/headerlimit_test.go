package httpapi

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
)

// acquireWithHeaders sends an acquire that has two header lines besides extra, and returns the status of the answer.
func acquireWithHeaders(t *testing.T, url, lease, extra string) int {
	t.Helper()
	conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "POST /v1/leases/%s/acquire HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n%s\r\n%s", lease, len(acquireBody), extra, acquireBody)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	return resp.StatusCode
}

func TestEveryNodeHasTheSameLimitsOnHeaders(t *testing.T) {
	alsoOnTrunks(t, TestEveryNodeHasTheSameLimitsOnHeaders)
	c := newDetourCluster(t)
	c.cutOff.follows(c.head.url)
	c.leaderRefuses.Store(true)
	c.acquire().is(200, "") // through a relay
	lines := func(n int) string { return strings.Repeat("a:\r\n", n) }
	long := func(bytes int) string { return "a:" + strings.Repeat("x", bytes) + "\r\n" }
	for i, request := range []struct {
		name, headers string
		want          int
	}{
		{"500 lines", lines(498), 200},
		{"501 lines", lines(499), 431},
		{"1000 lines", lines(998), 431},
		{"500 lines, too large for a trunk", lines(497) + long(20<<10), 200},
		{"just under 64 KiB", long(64<<10 - 100), 200},
		{"just over 64 KiB", long(64 << 10), 431},
		{"just under the 68 KiB that net/http reads", long(68<<10 - 100), 431},
	} {
		for name, node := range map[string]*detourNode{"leader": c.head, "follower": c.peer, "cut-off": c.cutOff} {
			if got := acquireWithHeaders(t, node.url, fmt.Sprint(name, i), request.headers); got != request.want {
				t.Errorf("%s, at the %s node: got %d, want %d", request.name, name, got, request.want)
			}
		}
	}
}
