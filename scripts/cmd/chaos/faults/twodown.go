//go:build linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"fencepost/scripts/cmd/chaos/load"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/nodes"
)

// A takedown is one way to take a node's process away.
type takedown struct {
	what  string
	begin func(*testbed.Node) error
	end   func(*testbed.Node) error // does not wait until the node is ready
}

func takedowns() []takedown {
	return []takedown{
		{"kill -9", (*testbed.Node).Kill, (*testbed.Node).Start},
		{"pause", func(n *testbed.Node) error { return n.Signal(syscall.SIGSTOP) }, func(n *testbed.Node) error { return n.Signal(syscall.SIGCONT) }},
		{"shut down", (*testbed.Node).Terminate, (*testbed.Node).Start},
	}
}

// heal ends a takedown. ErrMissed: the node answered while it was meant to be down.
func (t takedown) heal(ctx context.Context, c *testbed.Cluster, n *testbed.Node) error {
	ctx, cancel := context.WithTimeout(ctx, load.ProbeBound)
	defer cancel()
	_, _, silent := c.Ask(ctx, n.HTTP, "/livez")
	if err := t.end(n); err != nil || silent != nil {
		return err
	}
	return fmt.Errorf("%w: %s still answered", testbed.ErrMissed, n.Name)
}

// twoDown is the fault two-down: two of five nodes are killed, paused or shut down. In turn they are the
// leader and a follower, the leader and then its successor, and two followers.
type twoDown struct {
	r *rand.Rand
	n int
}

func (a *twoDown) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.Leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	followers := testbed.Shuffled(a.r, c.Others(l.Node))
	victims := [][]*testbed.Node{{l.Node, followers[0]}, {l.Node, nil}, followers[:2]}[a.n%3]
	a.n++
	down := make(map[*testbed.Node]takedown)
	heal := func(ctx context.Context) (evidence string, err error) {
		err = nodes.Each(slices.Collect(maps.Keys(down)), func(n *testbed.Node) error { return down[n].heal(ctx, c, n) })
		for n := range down {
			err = errors.Join(err, n.EnsureRunning(ctx))
			n.Release()
		}
		return "neither answered", err
	}
	at, what := c.Recorder.Now(), ""
	for _, n := range victims {
		if n == nil {
			n = c.Successor(ctx, l.Term).Node
		}
		how := testbed.Pick(a.r, takedowns())
		if err = testbed.ErrBusy; n != nil && n.Claim() {
			down[n], what = how, fmt.Sprintf("%s%s %s, ", what, how.what, n.Name)
			err = how.begin(n)
		}
		if err != nil {
			if _, errHeal := heal(ctx); errHeal != nil {
				return nil, fmt.Errorf("heal after %v: %w", err, errHeal)
			}
			return nil, err
		}
	}
	return &landing{
		at: at, what: fmt.Sprintf("%swhile %s led in term %d", what, l.Node.Name, l.Term),
		hold: testbed.Between(a.r, 2*time.Second, 6*time.Second), heal: heal,
	}, nil
}
