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

// rollingRestart is the fault rolling-restart: what an upgrade does. No call may fail by it.
type rollingRestart struct {
	r     *rand.Rand
	nodes int // in a round; 0: all
}

func (a *rollingRestart) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	at := c.Recorder.Now()
	restartable := c.Restartable()
	order := a.r.Perm(len(restartable))
	if a.nodes > 0 {
		order = order[:a.nodes]
	}
	what := "restart"
	for _, i := range order {
		n := restartable[i]
		if !n.Claim() {
			return nil, testbed.ErrBusy
		}
		what += " " + n.Name
		err := errors.Join(n.Terminate(), n.EnsureRunning(ctx))
		n.Release()
		if err != nil {
			return nil, err
		}
		if err := testbed.Sleep(ctx, testbed.Between(a.r, 0, time.Second)); err != nil {
			return nil, err
		}
	}
	return &landing{at: at, what: what, heal: func(context.Context) (string, error) { return "each was seen gone", nil }}, nil
}

func (a *rollingRestart) Verdicts(e *judge.Evidence) []*check.Verdict { return nothingNoticed(e) }

// nothingNoticed are the checks of what is done on purpose: users of the client must
// not notice it.
func nothingNoticed(e *judge.Evidence) []*check.Verdict {
	v := &check.Verdict{Name: "no call of a retrying client failed", Findings: e.Failed, Note: fmt.Sprintf("%d calls", e.Calls)}
	if e.Calls == 0 {
		v.Find("nothing was called")
	}
	kept := &check.Verdict{Name: "no lease of a renewing holder was lost", Findings: e.Lost, Note: fmt.Sprintf("%d holders", e.Kept)}
	if e.Kept == 0 {
		kept.Find("nobody held a lease")
	}
	return []*check.Verdict{v, kept}
}
