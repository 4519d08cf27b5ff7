package client

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"fencepost/scripts/testkit/poll"
)

func TestWaitersLeaveDescriptorsToTheHolder(t *testing.T) {
	_, nodes := newCluster(t)
	withFewDescriptors(t, nodes["n1"], holdBesideWaiters)
}

// withFewDescriptors runs a test against a node. The limit is that of a whole process, so the test gets one of its own.
func withFewDescriptors(t *testing.T, node http.Handler, test func(t *testing.T, url string)) {
	const nodeVariable = "DESCRIPTORS_TEST_NODE"
	if url := os.Getenv(nodeVariable); url != "" {
		if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 64, Max: 64}); err != nil {
			t.Fatal(err)
		}
		test(t, url)
		return
	}
	server := httptest.NewServer(node)
	defer server.Close()
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=3m")
	child.Env = append(os.Environ(), nodeVariable+"="+server.URL)
	if out, err := child.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func holdBesideWaiters(t *testing.T, url string) {
	var lines told
	c := newClient(t, []string{url}, logTo(&lines), WithAttemptTimeout(time.Minute))
	l := mustAcquire(t, c, "a", TTL(time.Hour))
	ctx, cancel := context.WithCancel(t.Context())
	var waiting sync.WaitGroup
	defer waiting.Wait()
	defer cancel()
	for range 100 {
		waiting.Go(func() {
			if _, err := c.Grant(ctx, "a", TTL(time.Hour), Wait(time.Hour)); err != nil && ctx.Err() == nil {
				t.Errorf("a waiter gave up: %v", err)
			}
		})
	}
	poll.Eventually(t, "the waiters run out of descriptors", func() bool { return strings.Contains(lines.all(), "raise ulimit -n") })

	// A second client has no connection yet, like a holder whose node has just failed.
	fresh := newClient(t, []string{url})
	patient := within(t, time.Minute)
	if _, _, err := fresh.RenewMany(patient, []Renewal{{Name: "a", Token: l.Token()}}); err != nil {
		t.Errorf("renewing: %v", err)
	}
	if err := l.Release(patient); err != nil {
		t.Errorf("releasing: %v", err)
	}
}

func TestIdleConnectionsMakeRoomForAWaiter(t *testing.T) {
	_, nodes := newCluster(t)
	node := http.NewServeMux()
	node.Handle("/", nodes["n1"])
	node.HandleFunc("/unread", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "body") })
	withFewDescriptors(t, node, func(t *testing.T, url string) {
		c := newClient(t, []string{url}, WithAttemptTimeout(time.Minute))
		pool := c.caller.Nodes.Pick().HTTP
		// An unread response keeps its connection, so each request opens another, up to the reserve.
		var responses []*http.Response
		for lowestFreeDescriptor(t) < 58 {
			req, _ := pool.NewRequest(t.Context(), "GET", url+"/unread", nil)
			resp, err := pool.Send(req)
			if err != nil {
				t.Fatal(err)
			}
			responses = append(responses, resp)
		}
		for _, resp := range responses {
			io.Copy(io.Discard, resp.Body)
			resp.Body.Close()
		}
		if _, err := c.Grant(within(t, time.Minute), "a", TTL(time.Hour), Wait(time.Minute)); err != nil {
			t.Error(err)
		}
	})
}

func lowestFreeDescriptor(t *testing.T) int {
	fd, err := syscall.Dup(2)
	if err != nil {
		t.Fatal(err)
	}
	syscall.Close(fd)
	return fd
}
