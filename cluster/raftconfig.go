package cluster

import (
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/pipeline"
)

// maxAppendEntries is how many entries the leader sends at most in one append to a follower. That is 64 MiB if every
// entry holds a value of the maximum size, 512 KiB. Each acquisition needs its own entry, and one append can carry
// all those that admission control lets in at a time.
const maxAppendEntries = 128

// raftConfig returns the settings for the Raft library. Raft reports changes of leadership on notify.
func (n *Node) raftConfig(notify chan bool) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(n.identity.Get().ID)
	c.HeartbeatTimeout = n.cfg.Heartbeat
	c.ElectionTimeout = n.cfg.Election
	c.LeaderLeaseTimeout = n.cfg.LeaderLease
	c.CommitTimeout = n.cfg.Commit
	c.MaxAppendEntries = maxAppendEntries
	c.BatchApplyCh = false         // if true, a shutdown would leave futures unanswered
	c.ShutdownOnRemove = false     // a removed node stops Raft itself (registrar.leave)
	c.SnapshotThreshold = 1 << 62  // never reached: package compaction decides when to take snapshots
	c.SnapshotInterval = time.Hour // how often Raft checks that threshold
	c.TrailingLogs = n.cfg.TrailingEntries
	c.NotifyCh = notify
	c.NoLegacyTelemetry = true
	c.Logger = pipeline.Quiet(n.cfg.Logger.Named("raft")) // logs the routine start and end of pipelines only at debug level
	return c
}
