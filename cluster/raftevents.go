package cluster

import (
	"context"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// observer logs and counts Raft's observations. They bear no term and may be dropped, so they decide nothing.
type observer struct {
	raft         *raft.Raft
	events       chan raft.Observation
	registration *raft.Observer
}

func newObserver(r *raft.Raft) *observer {
	events := make(chan raft.Observation, 64)
	registration := raft.NewObserver(events, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.ResumedHeartbeatObservation, raft.LeaderObservation:
			return true
		}
		return false
	})
	r.RegisterObserver(registration)
	return &observer{raft: r, events: events, registration: registration}
}

func (o *observer) run(ctx context.Context, log hclog.Logger, leaderChanged func()) {
	defer o.raft.DeregisterObserver(o.registration)
	for {
		select {
		case <-ctx.Done():
			return
		case event := <-o.events:
			switch e := event.Data.(type) {
			case raft.ResumedHeartbeatObservation:
				log.Info("a member answers again", "id", e.PeerID)
			case raft.LeaderObservation:
				if e.LeaderID != "" {
					leaderChanged()
				}
			}
		}
	}
}
