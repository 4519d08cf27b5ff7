//go:build linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/relay"
)

// slowLinks is the fault slow-links: all that nodes say to each other arrives late.
// They reach each other through a relay each, whose address they advertise, since
// the kernel here cannot delay packets.
type slowLinks struct {
	r      *rand.Rand
	relays []*relay.Relay
}

func (a *slowLinks) Prepare(_ context.Context, c *testbed.Cluster) (undo func() error, err error) {
	undo = func() error {
		var errs []error
		for _, r := range a.relays {
			errs = append(errs, r.Close())
		}
		return errors.Join(errs...)
	}
	for _, n := range c.Nodes {
		r, err := n.NewRelay()
		if err != nil {
			return undo, err
		}
		a.relays = append(a.relays, r)
		n.Flags = append(n.Flags, "--advertise-raft", r.Addr())
	}
	return undo, nil
}

func (a *slowLinks) land(_ context.Context, c *testbed.Cluster) (*landing, error) {
	late := testbed.Between(a.r, 20*time.Millisecond, 400*time.Millisecond)
	hold := testbed.Between(a.r, 4*time.Second, 8*time.Second)
	at := c.Recorder.Now()
	before, mended := a.delayed(), c.Faults.ImpairLinks(testbed.Mesh(c.Nodes)...)
	for _, r := range a.relays {
		r.SetDelay(late, late)
	}
	return &landing{
		at: at, what: fmt.Sprintf("what nodes say is %s to %s late, for %s", late.Round(time.Millisecond), (2 * late).Round(time.Millisecond), hold.Round(time.Millisecond)), hold: hold,
		heal: func(context.Context) (string, error) {
			defer mended()
			for _, r := range a.relays {
				r.SetDelay(0, 0)
			}
			n := a.delayed() - before
			if n == 0 {
				return "", testbed.ErrMissed
			}
			return fmt.Sprintf("%d pieces were late", n), nil
		},
	}, nil
}

func (a *slowLinks) delayed() (n int64) {
	for _, r := range a.relays {
		n += r.Delayed()
	}
	return n
}
