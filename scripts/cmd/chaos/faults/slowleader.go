package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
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
	// handOverBound is the 15 s in which a slow leader hands over, with time to see it.
	handOverBound = 18 * time.Second
	// staySpell is how long the next leader must stay while the slow node follows it.
	staySpell = 7 * time.Second
	// A job is stopped by `fencepost lock` when its lease of jobTTL has less than jobMargin left.
	jobTTL, jobMargin = 10 * time.Second, 2 * time.Second
)

// oneSlowDisk is N11L: each flush of the leader takes 0.5 s in the first hit, and 0.1 to 2 s in
// the others. It has to hand over, and the next leader has to stay. No holder may lose its lease.
type oneSlowDisk struct {
	r *rand.Rand
	load.Keepers

	hits    int
	longest time.Duration // until another node led
	leaders []string      // findings about leadership
	jobs    []string      // findings about the job's lease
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
	flush := 500 * time.Millisecond
	if a.hits > 0 {
		flush = testbed.Between(a.r, 100*time.Millisecond, 2*time.Second)
	}
	at, began := c.Recorder.Now(), time.Now()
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
		a.watchLeaders(ctx, c, l, began)
		endJob()
		err := t.Detach()
		slow, _ := t.Hits()
		if slow == 0 {
			err = errors.Join(err, testbed.ErrMissed)
		}
		return fmt.Sprintf("%d flushes were slow", slow), errors.Join(err, l.Node.Restart(ctx))
	}}, nil
}

func (a *oneSlowDisk) watchLeaders(ctx context.Context, c *testbed.Cluster, slow testbed.Leadership, began time.Time) {
	bounded, cancel := context.WithDeadline(ctx, began.Add(handOverBound))
	defer cancel()
	next, err := c.Leader(bounded, slow.Term)
	if err != nil || next.Node == slow.Node {
		a.leaders = append(a.leaders, fmt.Sprintf("the disk of %s was slow, and no other node led within %s", slow.Node.Name, handOverBound))
		return
	}
	a.longest = max(a.longest, time.Since(began))
	_ = testbed.Sleep(ctx, staySpell) // if ctx has ended, so does the next call
	if now, err := c.Leader(ctx, 0); err != nil || now != next {
		a.leaders = append(a.leaders, fmt.Sprintf("%s took over in term %d, and did not lead in it %s later", next.Node.Name, next.Term, staySpell))
	}
}

// startJob holds a lease as `fencepost lock` does by default, through a client that asks the leader first.
func (a *oneSlowDisk) startJob(ctx context.Context, c *testbed.Cluster, leader *testbed.Node) (end func(), err error) {
	cl, err := client.New(c.Endpoints(slices.Index(c.Nodes, leader)), client.WithTransport(c.Recorder.Transport("job", &http.Transport{DisableCompression: true})))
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
		{
			Name: "a leader with a slow disk hands over, and the next one stays", Findings: a.leaders,
			Note: fmt.Sprintf("%d leaders, after %s at the latest", a.hits, a.longest.Round(time.Millisecond)),
		},
		{Name: "one slow disk stops no job with the default TTL", Findings: a.jobs, Note: fmt.Sprintf("%d jobs", a.hits)},
		a.Keepers.Verdict(),
	}
}
