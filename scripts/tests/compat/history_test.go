//go:build suite

package compat

import (
	"fmt"
	"reflect"
	"testing"

	"fencepost/client"
	"fencepost/httpapi/wire"
	"fencepost/scripts/testkit/poll"
)

// Two nodes are upgraded at once, and go back to a recent release. The third stays down, so it can't fill their
// gaps, and a Raft snapshot covers each record, so the log can't either: only the history's files have it.
func TestHistoryOutlastsAnUpgradeAndARollback(t *testing.T) {
	forEach(t, since(v020), func(t *testing.T, v *version) {
		c := startCluster(t, v)
		majority := c.Nodes[:2]
		c.Terminate(c.Nodes[2])
		steps := []*version{current}
		if v.isRecent() {
			steps = append(steps, v)
		}
		for round, next := range steps {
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
			for _, n := range majority {
				c.awaitNewSnapshot(n) // which may have begun before the last record
				c.awaitNewSnapshot(n)
			}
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
