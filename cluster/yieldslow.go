package cluster

import (
	"context"
	"time"

	"fencepost/cluster/internal/await"
)

const (
	// slowYieldRetry is the pause between hand-overs. Each may pause proposals.
	slowYieldRetry = 5 * time.Second
)

// yieldIfSlow hands leadership over whenever this node's disk is very slow, and a majority without it is quick.
func (tr *transfers) yieldIfSlow(ctx context.Context, mb *member) {
	for await.Sleep(ctx, diskLook) {
		if why := tr.rule.slower(mb); why != "" {
			tr.cfg.Logger.Warn("this node gives leadership away", "why", why)
			_ = tr.handOverToAny(ctx, mb) // if it still leads, it tries again
			await.Sleep(ctx, slowYieldRetry)
		}
	}
}
