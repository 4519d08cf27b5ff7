// Package election makes hashicorp/raft's elections succeed on slow disks, and survive a crash.
package election

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

const (
	// MaxTimeout is the highest election timeout that the backoff sets.
	MaxTimeout = 15 * time.Second
	pollEvery  = 100 * time.Millisecond
)

// Backoff doubles Raft's election timeout with each term that has no leader, and resets it once there is one. It does
// so for slow disks: a vote takes six flushes, and the candidate must not time out before they are done.
//
// Backoff leaves the heartbeat timeout alone. That timeout decides which node stands for election first, so it must
// stay equal on all nodes.
//
// A node that is merely cut off from the others keeps its election timeout, because a new term begins only after a
// majority has agreed in a trial vote (pre-vote).
type Backoff struct {
	raft      *raft.Raft
	base      time.Duration             // the configured election timeout
	termBegan atomic.Pointer[time.Time] // when Run last saw a new term without a leader, or else when NewBackoff ran
	mu        sync.Mutex                // held while Raft's configuration changes
}

// NewBackoff returns a Backoff for r. From then on, r's configuration must be changed only through Reload.
func NewBackoff(r *raft.Raft) *Backoff {
	b := &Backoff{raft: r, base: r.ReloadableConfig().ElectionTimeout}
	b.termBegan.Store(new(time.Now()))
	return b
}

// Run adjusts the election timeout until ctx is done.
func (b *Backoff) Run(ctx context.Context) {
	previousTerm := b.raft.CurrentTerm()
	for ticks := time.Tick(pollEvery); await.Next(ctx, ticks); {
		term := b.raft.CurrentTerm()
		_ = b.Reload(func(c *raft.ReloadableConfig) { // it can't fail: the timeout never falls below its base
			if _, leader := b.raft.LeaderWithID(); leader != "" {
				c.ElectionTimeout = b.base
			} else if term != previousTerm {
				// Double the timeout, up to MaxTimeout. A configured timeout above MaxTimeout stays as it is.
				c.ElectionTimeout = max(b.base, min(2*c.ElectionTimeout, MaxTimeout))
				b.termBegan.Store(new(time.Now()))
			}
		})
		previousTerm = term
	}
}

// Idle reports whether elections have come to a standstill, so that no other node seems able to win one. That is so if
// this node has seen neither a new term nor a leader's message for longer than another node would need to begin a term:
// three heartbeat timeouts to notice the missing leader, plus two election timeouts to retry an election.
func (b *Backoff) Idle() bool {
	c := b.raft.ReloadableConfig()
	return min(time.Since(*b.termBegan.Load()), time.Since(b.raft.LastContact())) >= 3*c.HeartbeatTimeout+2*c.ElectionTimeout
}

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
