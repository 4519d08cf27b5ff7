package main

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/testtools"
)

// Ctrl-C while 'acquire' waits: it leaves the queue at once, and gets nothing later.
func TestP12_AnInterruptedAcquireLeavesTheQueue(t *testing.T) {
	t.Parallel()
	c := testtools.StartNodes(t, 1)
	c.API.Acquire("db", time.Hour)
	ctx, interrupt := context.WithCancel(t.Context())
	var out, errs bytes.Buffer
	code := make(chan int, 1)
	go func() {
		code <- run(ctx, []string{"acquire", "db", "--wait", "1m", "--endpoints", c.Nodes[0].URL()}, strings.NewReader(""), &out, &errs)
	}()
	c.API.AwaitQueue("db", 1)
	interrupt()
	if got := <-code; got != exitRefused || !strings.Contains(errs.String(), "was cancelled") {
		t.Errorf("exit %d, want %d: %s", got, exitRefused, errs.String())
	}
	if n := c.Leader().Do("GET", "/v1/leases/db", "").Number("queue_length"); n != 0 {
		t.Errorf("%d are in the queue", n)
	}
}
