//go:build linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"time"

	"fencepost/scripts/cmd/chaos/testbed"
)

// powerCut is the fault power-cut: the power of one node fails, in every other case the leader's, and
// each all-th time that of all at once.
type powerCut struct {
	r     *rand.Rand
	all   int
	n     int
	disks testbed.DiskSet
}

func (a *powerCut) Prepare(ctx context.Context, c *testbed.Cluster) (undo func() error, err error) {
	a.disks, undo, err = testbed.LayDisks(ctx, c)
	return undo, err
}

func (a *powerCut) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.Leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	a.n++
	victims := []*testbed.Node{l.Node}
	switch {
	case a.n%a.all == 0:
		victims = c.Nodes
	case a.n%2 == 0:
		victims = []*testbed.Node{testbed.Pick(a.r, c.Others(l.Node))}
	}
	var names []string
	for i, n := range victims {
		if !n.Claim() {
			releaseAll(victims[:i])
			return nil, testbed.ErrBusy
		}
		names = append(names, n.Name)
	}
	at := c.Recorder.Now()
	errs := make(chan error, len(victims))
	for _, n := range victims {
		go func() {
			n.AllowExit()
			err := a.disks[n].Cut()
			if killed := n.Kill(); !errors.Is(killed, os.ErrProcessDone) { // it may have seen what its disk did
				err = errors.Join(err, killed)
			}
			errs <- err
		}()
	}
	for range victims {
		err = errors.Join(err, <-errs)
	}
	if err != nil {
		releaseAll(victims)
		return nil, err
	}
	return &landing{
		at: at, what: fmt.Sprintf("power cut of %s (%s led in term %d)", strings.Join(names, " "), l.Node.Name, l.Term), hold: testbed.Between(a.r, 0, time.Second),
		heal: func(ctx context.Context) (string, error) {
			defer releaseAll(victims)
			var missed error
			for _, n := range victims {
				if err := a.disks[n].Back(ctx); errors.Is(err, testbed.ErrMissed) {
					missed = err
				} else if err != nil {
					return "", err
				}
				if err := n.Start(); err != nil {
					return "", err
				}
			}
			for _, n := range victims {
				if err := n.EnsureRunning(ctx); err != nil {
					return "", err
				}
			}
			return fmt.Sprintf("what was not synced was lost on %d", len(victims)), missed
		},
	}, nil
}

func releaseAll(nodes []*testbed.Node) {
	for _, n := range nodes {
		n.Release()
	}
}
