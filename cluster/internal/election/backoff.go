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
	// MaxTimeout is how far the backoff raises a timeout.
	MaxTimeout = 15 * time.Second
	pollEvery  = 100 * time.Millisecond
)

// Backoff doubles Raft's election timeout with each term that has no leader, and resets it once there is one.
//
// A vote takes six flushes, and the election timeout must let the candidate wait for them. The heartbeat
// timeout decides who stands first, so it stays equal on all nodes. A term begins only after a majority's
// pre-votes, so a node that is merely cut off keeps its timeout.
type Backoff struct {
	raft      *raft.Raft
	base      time.Duration
	termBegan atomic.Pointer[time.Time]
	mu        sync.Mutex // held while Raft's configuration changes
}

// NewBackoff returns the Backoff of a Raft, whose configuration must from then on change only by Reload.
func NewBackoff(r *raft.Raft) *Backoff {
	b := &Backoff{raft: r, base: r.ReloadableConfig().ElectionTimeout}
	b.termBegan.Store(new(time.Now()))
	return b
}

// Run adjusts the timeout until ctx ends.
func (b *Backoff) Run(ctx context.Context) {
	before := b.raft.CurrentTerm()
	for ticks := time.Tick(pollEvery); await.Next(ctx, ticks); {
		term := b.raft.CurrentTerm()
		_ = b.Reload(func(c *raft.ReloadableConfig) { // it can't fail: the timeout never falls below its base
			if _, leader := b.raft.LeaderWithID(); leader != "" {
				c.ElectionTimeout = b.base
			} else if term != before {
				c.ElectionTimeout = max(b.base, min(2*c.ElectionTimeout, MaxTimeout))
				b.termBegan.Store(new(time.Now()))
			}
		})
		before = term
	}
}

// Idle reports whether there has been no leader and no new term for so long that no other node seems able to win.
// They miss a leader within three heartbeat timeouts, and repeat an election within two election timeouts.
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
