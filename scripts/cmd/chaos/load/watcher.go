//go:build linux

package load

import (
	"context"
	"time"

	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

// watch follows all events from the first on, over as many streams as it takes, each at
// another node: the at-th first. Every other stream has renewals, too.
func watch(ctx context.Context, c *testbed.Cluster, name string, at int) {
	for next := uint64(1); ctx.Err() == nil; testbed.Sleep(ctx, 50*time.Millisecond) {
		s := &check.Stream{Watcher: name, From: next, Renewals: at%2 == 1}
		c.Recorder.Follow(ctx, c.Watcher.Unpooled(), c.Nodes[at%len(c.Nodes)].URL(), s)
		next = max(next, s.Reached+1)
		at++
	}
}
