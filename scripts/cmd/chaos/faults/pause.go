//go:build linux

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"syscall"
	"time"

	"fencepost/scripts/cmd/chaos/testbed"
)

// pauseLeader is pause-leader and pause-leader-long: the whole process stops, and goes on where it was,
// with the leadership in its mind.
type pauseLeader struct {
	r        *rand.Rand
	min, max time.Duration
}

func (a *pauseLeader) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.ClaimLeader(ctx)
	if err != nil {
		return nil, err
	}
	at := c.Recorder.Now()
	if err := l.Node.Signal(syscall.SIGSTOP); err != nil {
		l.Node.Release()
		return nil, err
	}
	hold := testbed.Between(a.r, a.min, a.max)
	return &landing{
		at: at, what: fmt.Sprintf("stop %s, which led in term %d, for %s", l.Node.Name, l.Term, hold.Round(time.Millisecond)), hold: hold,
		heal: func(ctx context.Context) (string, error) {
			defer l.Node.Release()
			next := c.Successor(ctx, l.Term) // the stopped one cannot answer
			if err := l.Node.Signal(syscall.SIGCONT); err != nil {
				return "", err
			}
			if err := l.Node.EnsureRunning(ctx); err != nil {
				return "", err
			}
			return c.Succeeded(ctx, l, next)
		},
	}, nil
}
