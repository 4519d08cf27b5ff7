package cluster

import (
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/pipeline"
)

// maxAppendEntries is how many entries the leader reads for one append to a follower: 64 MiB if
// every entry has the largest value. All acquisitions that a node admits at once fit into one append.
const maxAppendEntries = 128

func (n *Node) raftConfig(notify chan bool) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(n.identity.get().ID)
	c.HeartbeatTimeout = n.cfg.Heartbeat
	c.ElectionTimeout = n.cfg.Election
	c.LeaderLeaseTimeout = n.cfg.LeaderLease
	c.CommitTimeout = n.cfg.Commit
	c.MaxAppendEntries = maxAppendEntries
	c.BatchApplyCh = false // with it, shutdown leaves futures unanswered
	c.ShutdownOnRemove = false
	c.SnapshotThreshold = 1 << 62 // compact decides
	c.SnapshotInterval = time.Hour
	c.TrailingLogs = n.cfg.TrailingEntries
	c.NotifyCh = notify
	c.NoLegacyTelemetry = true
	c.Logger = pipeline.Quiet(n.cfg.Logger.Named("raft"))
	return c
}
