package disk

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/go-hclog"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/lifecycle"
)

// This file deals with a slow or full disk: it reports a slow one, and retries writes to a full one.

// slowCheckEvery is how often a node checks whether its disk is slow.
const slowCheckEvery = 250 * time.Millisecond

// LogSlow runs until ctx is done, and logs when this node's disk becomes slow, and when it recovers.
func LogSlow(ctx context.Context, mb *lifecycle.Member, log hclog.Logger) {
	wasSlow := false
	for await.Sleep(ctx, slowCheckEvery) {
		flush := mb.Store.Flushes().Slow // the usual flush time of a slow disk; 0 if the disk is not slow
		switch {
		case flush > 0 && !wasSlow:
			log.Warn("this node's disk is slow: look for other load on it, or replace it", "flush", flush.Round(time.Millisecond))
		case flush == 0 && wasSlow:
			log.Info("this node's disk is no longer slow")
		}
		wasSlow = flush > 0
	}
}

// SlowProblem describes this node's slow disk for the status. It returns "" if the disk is not slow, or mb is
// nil.
func SlowProblem(mb *lifecycle.Member) string {
	if mb == nil {
		return ""
	}
	slow := mb.Store.Flushes().Slow // the usual flush time; 0 if the disk is not slow
	if slow == 0 {
		return ""
	}
	return fmt.Sprintf("its disk is slow: a flush takes %s. Look for other load on the disk, or replace it", slow.Round(time.Millisecond))
}

// RetryWhenFull runs until ctx is done. Whenever the disk becomes full, it retries the failed write every second
// until there is space again.
func RetryWhenFull(ctx context.Context, m *lifecycle.Member) {
	for await.Next(ctx, m.Store.Filled()) { // waits until the disk becomes full
		for m.Store.Full() != nil && await.Sleep(ctx, time.Second) {
			m.Store.Retry()
		}
	}
}
