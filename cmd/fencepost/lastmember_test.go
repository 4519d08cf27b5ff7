package main

import (
	"strings"
	"testing"

	"fencepost/scripts/testkit/poll"
)

// The nodes are removed one after the other, each while it leads, and all stay among the endpoints.
func TestRemovingTheLastMemberIsRefused(t *testing.T) {
	if testing.Short() {
		t.Skip("not in a short run")
	}
	t.Parallel()
	c := startStable(t)
	first := c.leader()
	urls := []string{first.url}
	for _, n := range c.nodes {
		urls = append(urls, n.url)
	}
	all := "--endpoints=" + strings.Join(urls, ",")
	remove := func(n *process) {
		c.remove(n.name)
		c.forget(n)
		c.awaitMembers()
	}
	remove(first)
	remove(c.leader())
	poll.Eventually(t, "the first knows that it was removed", func() bool { return c.get(first, "/v1/cluster").body["removed"] == true })
	expectCommand(t, nil, exitUnavailable, "Put a running member into --endpoints", "cluster", "remove", c.nodes[0].name, "--endpoints="+first.url)
	for _, force := range []string{"--force=false", "--force"} {
		out := expectCommand(t, nil, 1, "it is the last voter, which not even --force removes", "cluster", "remove", c.nodes[0].name, force, all)
		if strings.Count(out, "--force") != 1 {
			t.Errorf("the advice is to force it: %s", out)
		}
	}
}
