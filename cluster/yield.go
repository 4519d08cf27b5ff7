package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

const (
	// yieldLook is how often a node looks whether it should give way.
	yieldLook = 250 * time.Millisecond
	// An attempt to hand over may pause proposals, so the pause after it doubles from yieldRetry
	// to yieldRetryMax. That still lets an unreachable leader go within ten seconds (P8).
	yieldRetry, yieldRetryMax = time.Second, 8 * time.Second
)

// yieldWhenDue hands leadership over whenever the rule says so. If nobody can take it, this node leads on.
func (tr *transfers) yieldWhenDue(ctx context.Context, mb *member) {
	tried := map[string]int{}
	for pause := yieldRetry; await.Sleep(ctx, yieldLook); {
		why := tr.rule.whyGiveWay(mb)
		switch {
		case why == "":
			pause = yieldRetry
			clear(tried)
		case mb.raft.State() != raft.Leader: // the pause stays, or unfit nodes would pass leadership round quickly
		case tr.yield(ctx, mb, why, tried):
			await.Sleep(ctx, pause)
			pause = min(2*pause, yieldRetryMax)
		default:
			await.Sleep(ctx, yieldRetry)
		}
	}
}

// yield asks one successor, if there is any. Only a leader that will soon fail anyway risks one of unknown health.
func (tr *transfers) yield(ctx context.Context, mb *member, why string, tried map[string]int) (asked bool) {
	term := mb.raft.CurrentTerm()
	to, ok := tr.successor(ctx, mb, tried)
	if !ok || !to.Healthy && tr.rule.runningOut() == "" {
		return false
	}
	tried[to.ID]++
	tr.cfg.Logger.Warn("this node gives leadership away", "why", why)
	tr.rule.abstain(term, why)
	if err := tr.stepDownFor(ctx, mb, to); err != nil {
		tr.cfg.Logger.Warn("the other node has not taken over", "name", to.Name, "error", err)
	}
	return true
}
