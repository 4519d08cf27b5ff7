//go:build linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/nodes"
	"fencepost/scripts/testkit/poll"
)

// cloneBound is how long a clone may take to learn what it is.
const cloneBound = 30 * time.Second

// runClone is the fault clone-node: a copy of a node runs beside it. Once the copy has been found out, the leader is paused.
type runClone struct{ r *rand.Rand }

func (a *runClone) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	at := c.Recorder.Now()
	clone, err := cloneOf(ctx, testbed.Pick(a.r, c.Nodes))
	if err != nil {
		return nil, err
	}
	if err := c.AwaitOverlaps(ctx); err != nil {
		return nil, err
	}
	if err := clone.Start(); err != nil {
		return nil, err
	}
	pause, err := a.pauseBeside(ctx, c, clone)
	if err != nil {
		return nil, errors.Join(err, clone.Kill())
	}
	return &landing{
		at: at, what: fmt.Sprintf("clone %s, then %s", clone.Name, pause.what), hold: pause.hold,
		heal: func(ctx context.Context) (string, error) {
			evidence, err := pause.heal(ctx)
			return "the clone said that it is a copy; " + evidence, errors.Join(err, clone.Kill())
		},
	}, nil
}

// cloneOf kills a node, copies its data, and restarts it.
func cloneOf(ctx context.Context, original *testbed.Node) (*nodes.Node, error) {
	if !original.Claim() {
		return nil, testbed.ErrBusy
	}
	defer original.Release()
	if err := original.Kill(); err != nil {
		return nil, err
	}
	clone, err := original.Clone(ctx)
	if err != nil {
		return nil, err
	}
	return clone, original.EnsureRunning(ctx)
}

func (a *runClone) pauseBeside(ctx context.Context, c *testbed.Cluster, clone *nodes.Node) (*landing, error) {
	isFoundOut := func() bool {
		_, body, _ := c.Ask(ctx, clone.HTTP, "/readyz") // it may not listen yet
		return strings.Contains(string(body), "is a copy")
	}
	if err := poll.Until(ctx, cloneBound, isFoundOut); err != nil {
		return nil, fmt.Errorf("the clone of %s does not say that it is a copy: %w", clone.Name, err)
	}
	if err := c.AwaitOverlaps(ctx); err != nil {
		return nil, err
	}
	pause := pauseLeader{a.r, 2 * time.Second, 4 * time.Second}
	return pause.land(ctx, c)
}
