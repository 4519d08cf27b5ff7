package client

import (
	"context"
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

// The limit is that of a whole process, so the client runs in one of its own.
func TestWaitersLeaveDescriptorsToTheHolder(t *testing.T) {
	const nodeVariable = "DESCRIPTORS_TEST_NODE"
	if url := os.Getenv(nodeVariable); url != "" {
		holdBesideWaiters(t, url)
		return
	}
	_, nodes := newCluster(t)
	server := httptest.NewServer(nodes["n1"])
	defer server.Close()
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=3m")
	child.Env = append(os.Environ(), nodeVariable+"="+server.URL)
	if out, err := child.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func holdBesideWaiters(t *testing.T, url string) {
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 64, Max: 64}); err != nil {
		t.Fatal(err)
	}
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
