package main

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/scripts/testkit/testtools"
)

func TestMain(m *testing.M) { testtools.Main(m) }

// Each kill has a line with both leaders, the outage, and what became of leases and stale writes.
func TestP4_P7_KillLeaders(t *testing.T) {
	var out strings.Builder
	if err := run(t.Context(), &out, testtools.Program(t), 5, 0); err != nil {
		t.Fatalf("%v\n%s", err, out.String())
	}
	if !strings.HasPrefix(out.String(), "Starting 5 nodes") || !strings.HasSuffix(out.String(), "every stale write was refused.\n") {
		t.Errorf("got %q, want five nodes, and the verdict at the end", out.String())
	}
	line := regexp.MustCompile(`(?m)^1 +(n[1-5]) +(n[1-5]) +[0-9.]+m?s +20 of 20 +20 of 20$`).FindStringSubmatch(out.String())
	if line == nil || line[1] == line[2] {
		t.Errorf("got %q, want a line with two leaders and 20 of 20 twice", out.String())
	}
}

func TestTheEndReleasesTheLeasesAndReportsARealLoss(t *testing.T) {
	cluster := testtools.StartNodes(t, 1)
	hold := func(name string) (*client.Client, job) {
		c, err := client.New(cluster.URLs())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
		held, err := c.Acquire(t.Context(), name, client.TTL(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		return c, job{held: held}
	}
	c, kept := hold("kept")
	if err := releaseAll([]job{kept}); err != nil {
		t.Error(err)
	}
	c.Close()
	if err := kept.held.Err(); errors.Is(err, client.ErrLost) {
		t.Errorf("closing the client has lost a lease: %v", err)
	}

	c, lost := hold("lost")
	c.Close()
	if err := releaseAll([]job{lost}); !errors.Is(err, client.ErrLost) {
		t.Errorf("got %v, want the loss", err)
	}
}
