//go:build linux

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

const (
	// LongestSoak limits the history, and the log of the node that never compacts.
	LongestSoak = 2 * time.Hour
	// ShortestMeasuredSoak has enough measurements to tell whether a node levels off.
	ShortestMeasuredSoak = 40 * time.Minute
	// soakEntries is how often the other nodes compact, and how much they keep: more than a minute of faults commits.
	soakEntries = 15_000
	// soakEvents are kept for watchers. So few have happened before the measurements count.
	soakEvents = 16_384
	// sparedLeadsFor is how long the spared node has led, without faults, when it is measured.
	// Under mixed faults alone, the cluster's clock would stand still for much of the time.
	sparedLeadsFor = 30 * time.Second
)

// Soak is mixed for a long time, on one cluster. A restart hides a leak, so one node is never
// restarted. Before each minute of faults, that node is made the leader and measured.
func Soak(lasts time.Duration) *Nemesis {
	rounds := int(lasts/(sparedLeadsFor+mayhem)) + 1
	kinds := slices.DeleteFunc(Table(), func(n *Nemesis) bool { return n.Name == "mixed" })
	return &Nemesis{
		Name: "soak", Number: "N42", What: "mixed faults, while one node is never restarted", Unit: "round",
		CI: rounds, Release: rounds, Batch: rounds, Lasts: lasts, Proxied: true, Settle: true,
		Make: func(r *rand.Rand) Attack { return &soak{lasts: lasts, faults: newEverything(r, kinds)} },
	}
}

type soak struct {
	lasts  time.Duration
	faults *everything
	spared *testbed.Node
	usage  []testbed.Usage
	failed []string // measurements
}

func (a *soak) Prepare(_ context.Context, c *testbed.Cluster) (undo func() error, err error) {
	a.spared = testbed.Compacting(c, soakEntries, soakEntries)[0]
	a.spared.Spared = true
	a.spared.Flags = append(a.spared.Flags, "--watch-history", fmt.Sprint(soakEvents))
	return nil, nil
}

func (a *soak) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	usage, err := a.measure(ctx, c)
	if err != nil {
		a.failed = append(a.failed, err.Error())
	} else {
		a.usage = append(a.usage, usage)
	}
	l, err := a.faults.land(ctx, c)
	if err != nil {
		return nil, err
	}
	l.what = fmt.Sprintf("%s led with %s; then %s", a.spared.Name, usage, l.what)
	return l, nil
}

// measure always finds the spared node in the same role, since a leader needs more than a follower.
func (a *soak) measure(ctx context.Context, c *testbed.Cluster) (usage testbed.Usage, err error) {
	ctx, cancel := context.WithTimeout(ctx, 4*sparedLeadsFor)
	defer cancel()
	for ctx.Err() == nil {
		err = a.lead(ctx, c)
		if err == nil {
			usage, err = c.UsageOf(ctx, a.spared)
		}
		if err == nil {
			return usage, nil
		}
		_ = testbed.Sleep(ctx, time.Second) // the loop sees the end of ctx
	}
	return usage, fmt.Errorf("measuring %s as the leader: %w", a.spared.Name, err)
}

func (a *soak) lead(ctx context.Context, c *testbed.Cluster) error {
	operator, err := c.Admin.NewDefaultClient([]string{a.spared.URL()})
	if err != nil {
		return err
	}
	defer operator.Close()
	if _, err := operator.Transfer(ctx, a.spared.Name); err != nil {
		return err
	}
	if err := testbed.Sleep(ctx, sparedLeadsFor); err != nil {
		return err
	}
	l, err := c.Leader(ctx, 0)
	if err == nil && l.Node != a.spared {
		return fmt.Errorf("%s leads", l.Node.Name)
	}
	return err
}

func (a *soak) Verdicts(e *judge.Evidence) []*check.Verdict {
	v := &check.Verdict{Name: "one node is never restarted, and leads at times", Findings: a.failed}
	for _, u := range a.usage {
		if u.PID != a.usage[0].PID {
			v.Find("%s was restarted before %s", a.spared.Name, u.At.Round(time.Second))
			break
		}
	}
	v.Count("one process was measured as the leader %d times", len(a.usage))
	v.DemandEvidence()
	all := append(judge.Forgetting(e), v)
	if a.lasts < ShortestMeasuredSoak {
		return all
	}
	return append(all, judge.LevelsOff(a.usage)...)
}
