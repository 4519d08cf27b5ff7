// Package election makes hashicorp/raft's elections succeed on slow disks, and survive a crash.
package election

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

const (
	// MaxTimeout is how far the backoff raises a timeout.
	MaxTimeout = 15 * time.Second
	pollEvery  = 100 * time.Millisecond
)

// Backoff doubles Raft's timeouts with each term that has no leader, and resets them once there is one.
//
// A vote takes six flushes at the candidate, and six at the voter. The election timeout must let the
// candidate wait for the voter, and the heartbeat timeout the voter for the candidate. A term begins only
// after a majority's pre-votes, so a node that is merely cut off keeps its timeouts.
type Backoff struct {
	raft *raft.Raft
	base raft.ReloadableConfig
	mu   sync.Mutex // held while Raft's configuration changes
}

// NewBackoff returns the Backoff of a Raft, whose configuration must from then on change only by Reload.
func NewBackoff(r *raft.Raft) *Backoff { return &Backoff{raft: r, base: r.ReloadableConfig()} }

// Run adjusts the timeouts until ctx ends.
func (b *Backoff) Run(ctx context.Context) {
	// A leader derives the pause between its heartbeats from the timeout, so it can't wait for the next poll.
	elected := raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if state, ok := o.Data.(raft.RaftState); ok && state == raft.Leader {
			b.adjust(false)
		}
		return false
	})
	b.raft.RegisterObserver(elected)
	defer b.raft.DeregisterObserver(elected)

	before := b.raft.CurrentTerm()
	for ticks := time.Tick(pollEvery); await.Next(ctx, ticks); {
		term := b.raft.CurrentTerm()
		b.adjust(term != before)
		before = term
	}
}

func (b *Backoff) adjust(newTerm bool) {
	// It can't fail: neither timeout falls below its base, and they keep their order.
	_ = b.Reload(func(c *raft.ReloadableConfig) {
		switch {
		case b.hasLeader():
			c.HeartbeatTimeout = b.base.HeartbeatTimeout
			c.ElectionTimeout = b.base.ElectionTimeout
		case newTerm:
			c.HeartbeatTimeout = doubled(c.HeartbeatTimeout)
			c.ElectionTimeout = doubled(c.ElectionTimeout)
		}
	})
}

func (b *Backoff) hasLeader() bool {
	_, leader := b.raft.LeaderWithID()
	return leader != "" || b.raft.State() == raft.Leader
}

func doubled(timeout time.Duration) time.Duration { return max(timeout, min(2*timeout, MaxTimeout)) }

// Reload changes Raft's configuration, without undoing a concurrent change.
func (b *Backoff) Reload(change func(*raft.ReloadableConfig)) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	before := b.raft.ReloadableConfig()
	after := before
	change(&after)
	if after == before {
		return nil
	}
	return b.raft.ReloadConfig(after)
}
