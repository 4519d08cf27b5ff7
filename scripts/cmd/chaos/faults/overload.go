//go:build linux

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"fencepost/client"
	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/load"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

// overload is the fault flood: floods that leave no entry. No holder that renews may lose its lease by them
// (load.Keepers), and the nodes keep to the memory that they may have.
type overload struct {
	r *rand.Rand
	load.Keepers
	most int // KiB that a node had
}

// floodMemory is what a node may have in a flood, in KiB.
const floodMemory = 1 << 20

func (a *overload) Prepare(_ context.Context, c *testbed.Cluster) (undo func() error, err error) {
	for _, n := range c.Nodes {
		n.Flags = append(n.Flags, "--memory-limit", fmt.Sprintf("%dKiB", floodMemory))
	}
	return nil, nil
}

func (a *overload) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	if err := a.Keep(ctx, c); err != nil {
		return nil, err
	}
	if err := a.store(ctx, c); err != nil {
		return nil, err
	}
	f := testbed.Pick(a.r, []struct {
		kind        string
		connections int
	}{
		{load.FloodRenewals, 200}, {load.FloodLists, 1000}, {load.FloodWatches, 10_000}, {load.FloodValues, 500},
		{load.FloodIdle, 5000}, {load.FloodHeaders, 2000}, {load.FloodBodies, 1500}, {load.FloodEndless, 200},
		{load.FloodStreams, 200}, {load.FloodUnreadStreams, 200},
	})
	kind, connections := f.kind, f.connections
	hold := testbed.Between(a.r, 4*time.Second, 8*time.Second)
	at := c.Recorder.Now()
	args := append([]string{"-kind", kind, "-connections", fmt.Sprint(connections), "-time", hold.String()}, c.Endpoints(0)...)
	wait, err := load.StartFlood(context.WithoutCancel(ctx), nil, c.Flooder, args)
	if err != nil {
		return nil, err
	}
	return &landing{
		at: at, what: fmt.Sprintf("%d clients send %s as fast as they can, for %s", connections, kind, hold.Round(time.Millisecond)), hold: hold,
		heal: func(context.Context) (string, error) {
			r, err := wait()
			if err != nil {
				return "", err
			}
			if r.Landed() < connections {
				return "", fmt.Errorf("%w: %d answers for %d clients", testbed.ErrMissed, r.Landed(), connections)
			}
			for _, n := range c.Nodes {
				a.most = max(a.most, testbed.PeakMemory(n))
			}
			return fmt.Sprintf("%d were answered, %d refused, %d held", r.Answered, r.Refused, r.Held), nil
		},
	}, nil
}

// store writes values that are worth to be asked for and not read.
func (a *overload) store(ctx context.Context, c *testbed.Cluster) error {
	if a.most > 0 {
		return nil // it was done for an earlier flood
	}
	cl, err := c.NewWorker("values", 0)
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, load.CallBound)
	defer cancel()
	l, err := cl.Grant(ctx, "values", client.Holder("values"), client.TTL(time.Minute))
	if err != nil {
		return err
	}
	for i := range 8 {
		if _, err := cl.Put(ctx, fmt.Sprint("large", i), []byte(strings.Repeat("v", 500<<10)), client.Write{Token: l.Token}); err != nil {
			return err
		}
	}
	return nil
}

func (a *overload) Verdicts(*judge.Evidence) []*check.Verdict {
	v := &check.Verdict{Name: "no node takes more memory than it may", Note: fmt.Sprintf("%d MiB at most", a.most>>10)}
	if a.most == 0 || a.most > floodMemory {
		v.Find("a node had %d MiB", a.most>>10)
	}
	return []*check.Verdict{a.Keepers.Verdict(), v}
}
