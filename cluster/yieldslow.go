package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

const (
	// handOverFlush is the flush time from which a leader hands over. Commits bypass its disk, but a
	// change of the members or a full queue holds them up for several flushes (P7).
	handOverFlush = 500 * time.Millisecond
	// slowerFactor is how many times faster a successor must be, so leadership can't go round in a circle.
	slowerFactor = 4
	// voteFlushes must fit into the election timeout, or the hand-over would cost more than it saves.
	voteFlushes = 6
	// slowYieldRetry is the pause between hand-overs. Each may pause proposals.
	slowYieldRetry = 5 * time.Second
)

// yieldIfSlow hands leadership over whenever this node's disk is very slow, and a majority without it is quick.
func (tr *transfers) yieldIfSlow(ctx context.Context, mb *member) {
	var slowerSince time.Time
	for await.Sleep(ctx, diskLook) {
		flushes := mb.store.Flushes()
		quick := func(id raft.ServerID) bool {
			took, known := mb.transport.AppendTime(id)
			limit := min(flushes.Latest/slowerFactor, tr.cfg.Election/voteFlushes)
			return known && took <= limit && mb.transport.IsUpToDate(string(id), time.Second)
		}
		switch {
		case mb.raft.State() != raft.Leader || flushes.Latest < handOverFlush || mb.majorityWithout(tr.identity.get().ID, quick) == nil:
			slowerSince = time.Time{}
		case slowerSince.IsZero():
			slowerSince = time.Now()
		// When all disks recover together, this one may be the last to show it. So only a later flush counts.
		case flushes.Slow >= handOverFlush && flushes.LatestBegan.After(slowerSince):
			tr.cfg.Logger.Warn("this node gives leadership away", "why", "its disk is much slower than its followers'")
			_ = tr.handOverToAny(ctx, mb) // if it still leads, it tries again
			await.Sleep(ctx, slowYieldRetry)
		}
	}
}
