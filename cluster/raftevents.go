package cluster

import (
	"time"

	"github.com/hashicorp/raft"
)

// observe acts on Raft's observations where they are made: changes of state on its main goroutine,
// so in order with its own reports. Nothing here may wait.
func (n *Node) observe(mb *member) {
	var ledTerm uint64 // 0: this node does not lead
	var won time.Time
	mb.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		switch event := o.Data.(type) {
		case raft.ResumedHeartbeatObservation:
			n.cfg.Logger.Info("a member answers again", "id", event.PeerID)
		case raft.LeaderObservation:
			if event.LeaderID != "" {
				n.metrics.leaderChanges.Inc()
			}
		case raft.RaftState:
			if event == raft.Leader {
				ledTerm, won = mb.raft.CurrentTerm(), time.Now()
			} else if event == raft.Follower && ledTerm != 0 {
				n.rule.noteStepDown(ledTerm, time.Since(won))
				ledTerm = 0
				notifyOfStepDown(mb)
			}
		}
		return false
	}))
}
