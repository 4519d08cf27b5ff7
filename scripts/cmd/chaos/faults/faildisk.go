//go:build linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"time"

	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

// failingDisk is the fault failing-disk: the disk of a node fails what it is asked for. The node has to
// end itself, and to have acknowledged nothing that rests on a write that failed: its
// power is cut before it is started again, so that such a thing is lost.
type failingDisk struct {
	r     *rand.Rand
	n     int
	disks testbed.DiskSet
	ended []failedDisk
}

// A failedDisk is what one hit was like.
type failedDisk struct {
	node     string
	led      bool
	from, to int64  // in which nothing may be acknowledged, if it led
	wrong    string // "": it ended itself as it should
}

const (
	failWays = 3
	// failedBound is how long a node may go on that has work all the time and whose
	// disk fails.
	failedBound = 30 * time.Second
)

func (a *failingDisk) Prepare(ctx context.Context, c *testbed.Cluster) (undo func() error, err error) {
	a.disks, undo, err = testbed.LayDisks(ctx, c)
	return undo, errors.Join(err, testbed.Need("strace", "strace"))
}

// begin makes the disk fail, in one way after the other.
func (a *failingDisk) begin(ctx context.Context, n *testbed.Node, way int) (what string, end func() (string, error), err error) {
	calls, name := testbed.SyncCalls, "flushes of %s fail"
	switch way {
	case 1:
		calls, name = "pwrite64", "writes of %s fail"
	case 2:
		f, err := os.Open(n.Dir)
		if err != nil {
			return "", nil, err
		}
		defer f.Close()
		return "the file system of " + n.Name + " is shut down", func() (string, error) { return "it was", nil }, testbed.ShutDown(f)
	}
	t, err := testbed.Tamper(ctx, n, calls, "error=EIO", "(INJECTED)")
	if err != nil {
		return "", nil, err
	}
	return fmt.Sprintf(name, n.Name), func() (string, error) {
		err := t.Detach()
		hits, _ := t.Hits()
		if hits == 0 {
			err = errors.Join(err, fmt.Errorf("%w: no call failed", testbed.ErrMissed))
		}
		return fmt.Sprintf("%d calls failed", hits), err
	}, nil
}

func (a *failingDisk) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.Leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	victim := l.Node
	if a.r.IntN(3) == 0 {
		victim = testbed.Pick(a.r, c.Others(l.Node))
	}
	if !victim.Claim() {
		return nil, testbed.ErrBusy
	}
	at := c.Recorder.Now()
	victim.AllowExit()
	what, end, err := a.begin(ctx, victim, a.n%failWays)
	if err != nil {
		victim.Release()
		return nil, err
	}
	a.n++
	f := failedDisk{node: victim.Name, led: victim == l.Node, from: c.Recorder.Now()}
	what += fmt.Sprintf(" (%s led in term %d)", l.Node.Name, l.Term)
	return &landing{at: at, what: what, heal: func(ctx context.Context) (string, error) {
		defer victim.Release()
		f.wrong = selfEnded(victim, failedBound)
		evidence, missed := end()
		if missed != nil && !errors.Is(missed, testbed.ErrMissed) {
			return "", missed
		}
		if victim.Running() {
			if err := victim.Kill(); err != nil {
				return "", err
			}
		}
		f.to = c.Recorder.Now()
		a.ended = append(a.ended, f)
		if err := afterFailure(ctx, a.disks[victim]); err != nil {
			return "", err
		}
		return evidence + ", " + victim.Name + " ended itself, and what it had not flushed was lost", errors.Join(missed, victim.EnsureRunning(ctx))
	}}, nil
}

// afterFailure cuts the power, too, if the disk has not been shut down already.
func afterFailure(ctx context.Context, d *testbed.Disk) error {
	cut := d.Cut()
	err := d.Back(ctx)
	if errors.Is(err, testbed.ErrMissed) || err == nil {
		return err
	}
	return errors.Join(cut, err)
}

// selfEnded waits until a process has ended by itself, and not as if all was well;
// otherwise it says what is wrong.
func selfEnded(n *testbed.Node, bound time.Duration) (wrong string) {
	if err := n.WaitExit(bound); err != nil {
		return err.Error()
	}
	if s := n.ExitState(); s.Success() {
		return fmt.Sprintf("%s ended as if all was well: %s", n.Name, s)
	}
	return ""
}

func (a *failingDisk) Verdicts(e *judge.Evidence) []*check.Verdict {
	ends := &check.Verdict{Name: "a node whose disk fails ends itself", Note: fmt.Sprintf("%d times", len(a.ended))}
	acks := &check.Verdict{Name: "a leader whose disk fails acknowledges nothing"}
	led := 0
	for _, f := range a.ended {
		if f.wrong != "" {
			ends.Find("%s", f.wrong)
		}
		if !f.led {
			continue
		}
		led++
		for _, x := range e.History.Exchanges {
			if x.Method != http.MethodGet && x.Node == f.node && x.Status == http.StatusOK && x.Start > f.from && x.End < f.to {
				acks.Find("exchange %d, by %s, though its disk fails", x.ID, f.node)
			}
		}
	}
	acks.Note = fmt.Sprintf("%d times", led)
	return []*check.Verdict{ends, acks}
}
