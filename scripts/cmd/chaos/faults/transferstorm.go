//go:build linux

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

// transferPause is between two hand-overs of a storm.
const transferPause = 200 * time.Millisecond

// transferStorm is the fault transfer-storm: leadership is handed over again and again. No call may fail by
// it, and no lease outlive its time because each new leader counts anew.
type transferStorm struct{ r *rand.Rand }

func (a *transferStorm) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	before, err := c.Leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	at, hold := c.Recorder.Now(), testbed.Between(a.r, 4*time.Second, 8*time.Second)
	asked := 0
	for end := time.Now().Add(hold); time.Now().Before(end); asked++ {
		if err := memberCall(ctx, c, http.MethodPost, "/v1/cluster/transfer"); err != nil {
			return nil, fmt.Errorf("transfer: %w", err)
		}
		if err := testbed.Sleep(ctx, transferPause); err != nil {
			return nil, err
		}
	}
	return &landing{
		at: at, what: fmt.Sprintf("%d transfers in %s; %s led in term %d", asked, hold.Round(time.Millisecond), before.Node.Name, before.Term),
		heal: func(ctx context.Context) (string, error) {
			after, err := c.Leader(ctx, 0)
			if err != nil {
				return "", err
			}
			if after.Term < before.Term+3 {
				return "", fmt.Errorf("%w: from term %d to %d", testbed.ErrMissed, before.Term, after.Term)
			}
			return fmt.Sprintf("%d terms went by", after.Term-before.Term), nil
		},
	}, nil
}

func (a *transferStorm) Verdicts(e *judge.Evidence) []*check.Verdict { return nothingNoticed(e) }
