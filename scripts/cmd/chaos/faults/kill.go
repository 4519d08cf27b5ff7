//go:build linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"fencepost/scripts/cmd/chaos/testbed"
)

// killLeader is the fault kill-leader. The node comes back after up to five seconds.
type killLeader struct{ r *rand.Rand }

func (a *killLeader) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.ClaimLeader(ctx)
	if err != nil {
		return nil, err
	}
	if l.Node.Spared {
		l.Node.Release()
		return nil, testbed.ErrBusy
	}
	at := c.Recorder.Now()
	if err := l.Node.Kill(); err != nil {
		l.Node.Release()
		return nil, err
	}
	return &landing{
		at: at, what: fmt.Sprintf("kill -9 %s, which led in term %d", l.Node.Name, l.Term),
		hold: testbed.Between(a.r, 0, 5*time.Second),
		heal: func(ctx context.Context) (string, error) {
			defer l.Node.Release()
			// Before the node comes back, which might win the next election.
			next := c.Successor(ctx, l.Term)
			if err := l.Node.EnsureRunning(ctx); err != nil {
				return "", err
			}
			return c.Succeeded(ctx, l, next)
		},
	}, nil
}

// killAny is the fault kill-nodes: one node, whichever, and each all-th time all at once.
type killAny struct {
	r   *rand.Rand
	all int // 0: never
	n   int
}

func (a *killAny) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.Leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	a.n++
	victims := []*testbed.Node{testbed.Pick(a.r, c.Restartable())}
	if a.all > 0 && a.n%a.all == 0 {
		victims = c.Restartable()
	}
	var claimed []*testbed.Node
	free := func() {
		for _, n := range claimed {
			n.Release()
		}
	}
	names := ""
	for _, n := range victims {
		if !n.Claim() {
			free()
			return nil, testbed.ErrBusy
		}
		claimed = append(claimed, n)
		names += " " + n.Name
	}
	at := c.Recorder.Now()
	errs := make(chan error, len(victims))
	for _, n := range victims {
		go func() { errs <- n.Kill() }()
	}
	for range victims {
		err = errors.Join(err, <-errs)
	}
	if err != nil {
		free()
		return nil, err
	}
	return &landing{
		at: at, what: "kill -9" + names, hold: testbed.Between(a.r, 0, 3*time.Second),
		heal: func(ctx context.Context) (string, error) {
			defer free()
			for _, n := range victims {
				if err := n.Start(); err != nil {
					return "", err
				}
			}
			for _, n := range victims {
				if err := n.Ready(ctx); err != nil {
					return "", err
				}
			}
			next, err := c.Leader(ctx, 0)
			if err != nil {
				return "", err
			}
			return fmt.Sprintf("seen gone; %s leads in term %d, before it was %s in term %d", next.Node.Name, next.Term, l.Node.Name, l.Term), nil
		},
	}, nil
}
