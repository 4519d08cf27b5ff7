//go:build suite

package compat

import (
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/poll"
)

// Two nodes are upgraded and rolled back. The third stays down, so it can't fill their gaps, and
// a Raft snapshot covers each record, so the log can't either: only the history's files have it.
func TestHistoryOutlastsAnUpgradeAndARollback(t *testing.T) {
	forEach(t, since(v020), func(t *testing.T, v *version) {
		c := startCluster(t, v)
		majority := c.Nodes[:2]
		c.Terminate(c.Nodes[2])
		for round, next := range []*version{current, v} {
			c.holdAndWriteLate(v)
			var want *wire.History
			poll.Succeeds(c.t, func() (err error) {
				if want, err = c.api.History(t.Context(), "job", client.Past{}); err != nil {
					return err
				}
				if len(want.Holders) != 2*(round+1) || len(want.Refusals) != round+1 || len(want.Gaps) > 0 {
					return fmt.Errorf("the history of round %d is %+v", round, want)
				}
				return nil
			})
			c.awaitSnapshotsAfter(want.Refusals[round].Index, len(majority))
			c.Terminate(majority...)
			for _, n := range majority {
				n.Program = next.program
				must(t, n.Start())
			}
			var got *wire.History
			poll.Succeeds(c.t, func() (err error) { got, err = c.api.History(t.Context(), "job", client.Past{}); return err })
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("%s reads\n%+v\nwant\n%+v", next.name, got, want)
			}
		}
	})
}

// holdAndWriteLate gives the lease "job" a holder that expires, one that releases, and a refused write.
func (c *cluster) holdAndWriteLate(v *version) {
	c.t.Helper()
	late := c.cli(v, "acquire", "job", "--holder=größe", "--ttl=1s", "-o", "token")
	next := c.cli(v, "acquire", "job", "--holder=successor", "--ttl=1h", "--wait=3m", "-o", "token")
	c.cli(v, "kv", "put", "job/result", "x", "--token", next)
	c.cli(v, "release", "job", "--token", next)
	mustFail(c.t, c.client(v.program, "kv", "put", "job/result", "late", "--token", late), 1, "stale_token")
}

// awaitSnapshotsAfter adds log entries until the first count nodes have a Raft snapshot beyond an index.
func (c *cluster) awaitSnapshotsAfter(index uint64, count int) {
	c.t.Helper()
	name := fmt.Sprint("filler/", index)
	g, err := c.api.Grant(c.t.Context(), name, client.TTL(time.Hour))
	must(c.t, err)
	isLater := func(path string) bool {
		var term, last uint64
		_, err := fmt.Sscanf(filepath.Base(path), "%d-%d-", &term, &last)
		return err == nil && last > index
	}
	poll.Succeeds(c.t, func() error {
		for range 10 {
			_, err := c.api.Renew(c.t.Context(), name, g.Token, time.Hour)
			must(c.t, err)
		}
		for _, n := range c.Nodes[:count] {
			if found, _ := filepath.Glob(filepath.Join(n.Dir, "snapshots", "*[0-9]")); !slices.ContainsFunc(found, isLater) {
				return fmt.Errorf("%s has no Raft snapshot after index %d", n.Name, index)
			}
		}
		return nil
	})
}
