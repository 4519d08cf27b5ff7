package endtoend

import (
	"fmt"
	"testing"
	"time"

	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
	"fencepost/scripts/testkit/testtools"
)

func TestLeaseTimesAreCountedOnceAcrossAChangeOfLeader(t *testing.T) {
	t.Parallel()
	const waits, holds = "fencepost_lease_wait_seconds_count", `fencepost_lease_held_seconds_count{end="released"}`
	c := testtools.StartStable(t)
	expect := func(n *nodes.Node, want string) {
		t.Helper()
		poll.Eventually(t, n.Name+" has applied both grants", func() bool { return c.API.Metric(n, "fencepost_grants_total") == 2 })
		if got := fmt.Sprintf("%d waits, %d holds", c.API.Metric(n, waits), c.API.Metric(n, holds)); got != want {
			t.Errorf("%s: got %s, want %s", n.Name, got, want)
		}
	}
	first := c.Leader()
	c.API.Release("short", c.API.Acquire("short", time.Hour))
	token := c.API.Acquire("long", time.Hour)
	expect(first, "2 waits, 1 holds")
	for _, follower := range c.Followers() {
		expect(follower, "0 waits, 0 holds")
	}

	c.Terminate(first)
	c.API.Release("long", token)
	expect(c.Leader(), "0 waits, 1 holds")

	c.Restart(first) // it applies its log again
	expect(first, "0 waits, 0 holds")
}
