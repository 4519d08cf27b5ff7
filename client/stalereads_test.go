package client

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/scripts/testkit/bubble"
	"fencepost/scripts/testkit/memcluster"
)

// A laggingNode has no leader, and answers only stale reads.
type laggingNode struct {
	*memcluster.Node
	lag time.Duration
}

func (n laggingNode) Read(ctx context.Context, stale bool, see func(*fsm.State)) (cluster.ReadInfo, error) {
	if !stale {
		return cluster.ReadInfo{}, cluster.ErrNoLeader
	}
	info, err := n.Node.Read(ctx, stale, see)
	info.Lag = n.lag
	return info, err
}

// justStarted is a node that has nothing, and has not caught up yet.
func justStarted(t *testing.T) http.Handler {
	empty := memcluster.New()
	t.Cleanup(empty.Close)
	return serve(t, laggingNode{empty.Node("n1"), 1e12 * time.Millisecond})
}

// staleReads read the lease or key of a name in each way.
func staleReads(ctx context.Context, c *Client, name string) map[string]func() (found bool, lag time.Duration, err error) {
	return map[string]func() (bool, time.Duration, error){
		"GetStale": func() (bool, time.Duration, error) {
			k, lag, err := c.GetStale(ctx, name)
			return k != nil && string(k.Value) == "v", lag, err
		},
		"ListStale": func() (bool, time.Duration, error) {
			keys, _, lag, err := c.ListStale(ctx, Page{Prefix: name}, true)
			return len(keys) == 1 && string(keys[0].Value) == "v", lag, err
		},
		"GetLeaseStale": func() (bool, time.Duration, error) {
			l, lag, err := c.GetLeaseStale(ctx, name)
			return l != nil && l.Held, lag, err
		},
		"ListLeasesStale": func() (bool, time.Duration, error) {
			list, lag, err := c.ListLeasesStale(ctx, Page{Prefix: name})
			return list != nil && len(list.Leases) == 1, lag, err
		},
	}
}

func TestP9_StaleReadsTellTheLagAndSkipANodeThatHasJustStarted(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		state, nodes := newCluster(t)
		writer, _ := connect(t, nodes)
		const name = "a b/ä?"
		if _, err := writer.Put(t.Context(), name, []byte("v"), mustAcquire(t, writer, name).Guard(Held)); err != nil {
			t.Fatal(err)
		}
		survivors := map[string]http.Handler{"n1": justStarted(t), "n2": justStarted(t), "n3": serve(t, laggingNode{state.Node("n3"), time.Minute})}

		for method := range staleReads(t.Context(), nil, "") {
			c, network := connect(t, survivors)
			found, lag, err := staleReads(t.Context(), c, name)[method]()
			if !found || lag != time.Minute || err != nil || len(network.requests("", "n1")) == 0 {
				t.Errorf("%s: found %v with lag %s and error %v, or n1 was not asked", method, found, lag, err)
			}
			found, lag, err = staleReads(t.Context(), c, "missing")[method]()
			if found || lag != time.Minute || errors.Is(err, ErrNotFound) != strings.HasPrefix(method, "Get") {
				t.Errorf("%s of a missing name: found %v with lag %s and error %v", method, found, lag, err)
			}
		}
	})
}

func TestP9_AStaleReadWithoutAKnownLagIsUnavailable(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		for want, node := range map[string]http.Handler{
			"has not caught up":       justStarted(t),
			"has no Fencepost-Lag-Ms": refuse(404, `{"status":404,"code":"not_found"}`),
			"has no Fencepost-Lag":    ok(`{"keys":[],"leases":[]}`),
		} {
			c, _ := connect(t, map[string]http.Handler{"n1": node, "n2": node, "n3": node})
			for method, read := range staleReads(t.Context(), c, "k") {
				_, _, err := read()
				checkOutcome(t, err, ErrUnavailable)
				if !strings.Contains(err.Error(), want) {
					t.Errorf("%s: got %q, want %q", method, err, want)
				}
			}
		}
	})
}
