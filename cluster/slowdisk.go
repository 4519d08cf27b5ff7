package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

// logSlowDisk logs when this node's disk becomes slow, and when it recovers.
func logSlowDisk(ctx context.Context, mb *member, log hclog.Logger) {
	wasSlow := false
	for await.Sleep(ctx, problemsCheckEvery) {
		flush := mb.store.Flushes().Slow
		switch {
		case flush > 0 && !wasSlow:
			log.Warn("this node's disk is slow: look for other load on it, or replace it", "flush", flush.Round(time.Millisecond))
		case flush == 0 && wasSlow:
			log.Info("this node's disk is no longer slow")
		}
		wasSlow = flush > 0
	}
}

// slowDiskProblem is what the status says of this node's disk; "": it is not slow.
func slowDiskProblem(mb *member) string {
	if mb == nil {
		return ""
	}
	slow := mb.store.Flushes().Slow
	if slow == 0 {
		return ""
	}
	return fmt.Sprintf("its disk is slow: a flush takes %s. Look for other load on the disk, or replace it", slow.Round(time.Millisecond))
}

// storedByFollowers says that a majority without this leader has stored an entry of its term.
func (n *Node) storedByFollowers(index, term uint64) bool {
	mb := n.life.member.Load()
	if mb == nil {
		return false
	}
	stored := func(id raft.ServerID) bool { return mb.transport.Matched(id, term) >= index }
	return mb.majorityWithout(n.identity.get().ID, stored)
}

// diskError is why the disk has no room for the log; nil: it has, or m is nil.
func (m *member) diskError() error {
	if m == nil {
		return nil
	}
	return m.store.Full()
}

// retryFullDisk tries every second to write what has found no room.
func (m *member) retryFullDisk(ctx context.Context) {
	for await.Next(ctx, m.store.Filled()) {
		for m.store.Full() != nil && await.Sleep(ctx, time.Second) {
			m.store.Retry()
		}
	}
}
