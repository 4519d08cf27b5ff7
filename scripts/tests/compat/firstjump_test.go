//go:build suite

package compat

import "testing"

// smallToken is above the tokens of any cluster in these tests that has not jumped.
const smallToken = 1_000_000

// The first upgraded leader makes the jump. Older nodes apply it, keep it when they lead, and read it from their disks.
func TestOlderNodesFollowTheFirstJump(t *testing.T) {
	forEach(t, recent, func(t *testing.T, v *version) {
		c := startCluster(t, v)
		c.upgrade(c.Nodes[0])
		c.transfer(c.Nodes[0])
		first := c.acquire(v, "first")
		c.transfer(c.Nodes[1])
		second := c.acquire(v, "second")
		c.Kill(c.Nodes...)

		c.start(v, c.Nodes...)
		c.cli(v, "kv", "put", "k", "still held", "--token", first, "--guard=held")
		third := c.acquire(v, "third")
		if number(t, first) < smallToken || number(t, first) >= number(t, second) || number(t, second) >= number(t, third) {
			t.Errorf("got the tokens %s, %s and %s", first, second, third)
		}
	})
}
