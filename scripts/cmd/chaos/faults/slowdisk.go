//go:build linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

// slowDisk is the fault slow-disk: each flush of a node takes 0.1 to 0.8 s, which the cluster has to
// live with, or 10 to 30 s, which the node must not survive. In the first two hits,
// and half of the others, the node leads.
type slowDisk struct {
	r     *rand.Rand
	n     int
	hangs takeovers
}

// takeovers are what became of nodes whose disk hung: for the verdict.
type takeovers struct {
	ended, led int // how many should have ended themselves, and how many of them led
	wrong      []string
	longest    time.Duration // until another led
}

func (a *slowDisk) Prepare(context.Context, *testbed.Cluster) (undo func() error, err error) {
	return nil, testbed.Need("strace", "strace")
}

func (a *slowDisk) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.Leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	victim, hang, delay, hold := l.Node, a.n%2 == 1, testbed.Between(a.r, 100*time.Millisecond, 800*time.Millisecond), testbed.Between(a.r, 5*time.Second, 8*time.Second)
	if a.n > 1 && a.r.IntN(2) == 0 {
		victim = testbed.Pick(a.r, c.Others(l.Node))
	}
	if !victim.Claim() {
		return nil, testbed.ErrBusy
	}
	if hang {
		delay, hold = testbed.Between(a.r, 10*time.Second, 30*time.Second), time.Second
		victim.AllowExit()
	}
	at, began := c.Recorder.Now(), time.Now()
	t, err := testbed.Tamper(ctx, victim, testbed.SyncCalls, fmt.Sprintf("delay_enter=%d", delay.Microseconds()), "(DELAYED)")
	if err != nil {
		victim.Release()
		return nil, err
	}
	a.n++
	what := fmt.Sprintf("each flush of %s takes %s (%s led in term %d)", victim.Name, delay.Round(time.Millisecond), l.Node.Name, l.Term)
	return &landing{at: at, what: what, hold: hold, heal: func(ctx context.Context) (evidence string, err error) {
		defer victim.Release()
		if hang {
			a.hangs.watch(ctx, c, l, victim, began)
		}
		err = t.Detach()
		hits, begun := t.Hits()
		evidence = fmt.Sprintf("%d flushes were slow", hits)
		if hang {
			hits, evidence = begun, fmt.Sprintf("%d flushes did not return", begun)
		}
		if hits == 0 {
			err = errors.Join(err, testbed.ErrMissed)
		}
		if hang {
			err = errors.Join(err, a.hangs.over(victim))
		}
		return evidence, errors.Join(err, victim.EnsureRunning(ctx))
	}}, nil
}

// watch waits until a node whose disk hangs has closed what it listens on, and another
// leads, if it led.
func (t *takeovers) watch(ctx context.Context, c *testbed.Cluster, l testbed.Leadership, victim *testbed.Node, began time.Time) {
	t.ended++
	if victim == l.Node {
		t.succeed(ctx, c, l, began)
	}
	if wrong := deaf(ctx, victim, began.Add(testbed.WatchdogBound)); wrong != "" {
		t.wrong = append(t.wrong, wrong)
	}
}

// over is for when the disk hangs no longer: what ended itself goes at the latest when
// its thread comes back from the disk.
func (t *takeovers) over(victim *testbed.Node) error {
	wrong := selfEnded(victim, testbed.StopBound)
	if wrong == "" {
		return nil
	}
	t.wrong = append(t.wrong, wrong)
	if victim.Running() {
		return victim.Kill()
	}
	return nil
}

// succeed waits until another leads than one whose disk began to hang at an instant.
func (t *takeovers) succeed(ctx context.Context, c *testbed.Cluster, l testbed.Leadership, began time.Time) {
	t.led++
	bounded, cancel := context.WithDeadline(ctx, began.Add(testbed.TakeoverBound))
	defer cancel()
	for bounded.Err() == nil {
		if next := c.Successor(bounded, l.Term); next.Node != nil {
			t.longest = max(t.longest, time.Since(began))
			return
		}
	}
	t.wrong = append(t.wrong, fmt.Sprintf("%s led in term %d, its disk hung, and nobody else led within %s", l.Node.Name, l.Term, testbed.TakeoverBound))
}

func (t *takeovers) verdict() *check.Verdict {
	return &check.Verdict{
		Name: "a node whose disk hangs ends itself, and another leads", Findings: t.wrong,
		Note: fmt.Sprintf("%d hung, %d of them led; another did so after %s at the latest", t.ended, t.led, t.longest.Round(time.Millisecond)),
	}
}

func (a *slowDisk) Verdicts(*judge.Evidence) []*check.Verdict {
	return []*check.Verdict{a.hangs.verdict()}
}
