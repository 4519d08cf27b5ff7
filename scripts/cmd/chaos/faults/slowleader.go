//go:build linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"fencepost/client"
	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/load"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

const (
	// handOverBound is the 15 s in which a very slow leader hands over, with time to see it.
	handOverBound = 18 * time.Second
	// staySpell is how long a leader is watched that must stay.
	staySpell = 8 * time.Second
	// A job is stopped by `fencepost lock` when its lease of jobTTL has less than jobMargin left.
	jobTTL, jobMargin = 10 * time.Second, 2 * time.Second
)

// oneSlowDisk is the fault slow-leader-disk. In the first hit, each flush of the leader takes 0.3 s. It has to stay, also
// when followers fail. In the others a flush takes 0.6 to 2 s. The leader has to hand over, and the
// next one has to stay. No holder may lose its lease.
type oneSlowDisk struct {
	r *rand.Rand
	load.Keepers

	hits    int
	leaders []string // findings about leadership
	jobs    []string // findings about the job's lease
}

func (a *oneSlowDisk) Prepare(context.Context, *testbed.Cluster) (undo func() error, err error) {
	return nil, testbed.Need("strace", "strace")
}

func (a *oneSlowDisk) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	if err := a.Keep(ctx, c); err != nil {
		return nil, err
	}
	l, err := c.ClaimLeader(ctx)
	if err != nil {
		return nil, err
	}
	endJob, err := a.startJob(ctx, c, l.Node)
	if err != nil {
		l.Node.Release()
		return nil, err
	}
	flush := 300 * time.Millisecond
	if a.hits > 0 {
		flush = testbed.Between(a.r, 600*time.Millisecond, 2*time.Second)
	}
	at := c.Recorder.Now()
	t, err := testbed.Tamper(ctx, l.Node, testbed.SyncCalls, fmt.Sprintf("delay_enter=%d", flush.Microseconds()), "(DELAYED)")
	if err != nil {
		endJob()
		l.Node.Release()
		return nil, err
	}
	a.hits++
	what := fmt.Sprintf("each flush of %s takes %s, which led in term %d", l.Node.Name, flush.Round(time.Millisecond), l.Term)
	return &landing{at: at, what: what, hold: time.Second, heal: func(ctx context.Context) (string, error) {
		defer l.Node.Release()
		var err error
		if a.hits == 1 {
			a.expectStay(ctx, c, l)
			err = a.failFollowers(ctx, c, l)
		} else {
			a.expectHandOver(ctx, c, l)
		}
		endJob()
		err = errors.Join(err, t.Detach())
		slow, _ := t.Hits()
		if slow == 0 {
			err = errors.Join(err, testbed.ErrMissed)
		}
		return fmt.Sprintf("%d flushes were slow", slow), errors.Join(err, l.Node.EnsureRunning(ctx))
	}}, nil
}

func (a *oneSlowDisk) expectHandOver(ctx context.Context, c *testbed.Cluster, slow testbed.Leadership) {
	bounded, cancel := context.WithTimeout(ctx, handOverBound)
	defer cancel()
	next, err := c.Leader(bounded, slow.Term)
	if err != nil || next.Node == slow.Node {
		a.leaders = append(a.leaders, fmt.Sprintf("the disk of %s was slow, and no other node led within %s", slow.Node.Name, handOverBound))
		return
	}
	a.expectStay(ctx, c, next)
}

func (a *oneSlowDisk) expectStay(ctx context.Context, c *testbed.Cluster, l testbed.Leadership) {
	_ = testbed.Sleep(ctx, staySpell) // if ctx has ended, so does the next call
	if now, err := c.Leader(ctx, 0); err != nil || now != l {
		a.leaders = append(a.leaders, fmt.Sprintf("%s led in term %d, and did not lead in it %s later", l.Node.Name, l.Term, staySpell))
	}
}

// failFollowers leaves the slow leader with a bare majority for a while.
func (a *oneSlowDisk) failFollowers(ctx context.Context, c *testbed.Cluster, slow testbed.Leadership) (err error) {
	failed := c.Others(slow.Node)[:len(c.Nodes)/2]
	for _, n := range failed {
		if !n.Claim() {
			return testbed.ErrMissed
		}
		defer n.Release()
	}
	for _, n := range failed {
		err = errors.Join(err, n.Kill())
	}
	a.expectStay(ctx, c, slow)
	for _, n := range failed {
		err = errors.Join(err, n.EnsureRunning(ctx))
	}
	return err
}

// startJob holds a lease as `fencepost lock` does by default, through a client that asks the leader first.
func (a *oneSlowDisk) startJob(ctx context.Context, c *testbed.Cluster, leader *testbed.Node) (end func(), err error) {
	cl, err := c.NewWorker("job", slices.Index(c.Nodes, leader))
	if err != nil {
		return nil, err
	}
	bounded, cancel := context.WithTimeout(ctx, load.CallBound)
	defer cancel()
	lease, err := cl.Acquire(bounded, fmt.Sprint("kept-job-", a.hits), client.Holder("job"), client.TTL(jobTTL))
	if err != nil {
		return nil, errors.Join(err, cl.Close())
	}
	running, stop := context.WithCancel(context.Background())
	least := jobTTL
	var wg sync.WaitGroup
	wg.Go(func() {
		for testbed.Sleep(running, 50*time.Millisecond) == nil {
			least = min(least, time.Until(lease.Deadline()))
		}
	})
	return func() {
		stop()
		wg.Wait()
		if least < jobMargin || lease.Err() != nil {
			a.jobs = append(a.jobs, fmt.Sprintf("beside the slow disk of %s, a lease of %s had only %s left (%v)", leader.Name, jobTTL, least, lease.Err()))
		}
		cl.Close()
	}, nil
}

func (a *oneSlowDisk) Verdicts(*judge.Evidence) []*check.Verdict {
	return []*check.Verdict{
		{Name: "only a leader with a very slow disk hands over", Findings: a.leaders, Note: fmt.Sprintf("%d leaders", a.hits)},
		{Name: "one slow disk stops no job with the default TTL", Findings: a.jobs, Note: fmt.Sprintf("%d jobs", a.hits)},
		a.Keepers.Verdict(),
	}
}
