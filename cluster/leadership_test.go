package cluster

import (
	"testing"
	"time"

	"fencepost/cluster/internal/clock"
	"fencepost/cluster/internal/lifecycle"
)

// Only an entry of the leader's own term moves its reading of the clock.
func TestLeadershipWithoutANode(t *testing.T) {
	l := newLeadership(lifecycle.NewPhase(), time.Second)
	if l.committed(1) {
		t.Error("a follower takes an entry for its own")
	}
	first := clock.Start(1000, 2, time.Now)
	if l.clockReading.Store(first); l.committed(1) || l.clockReading.Load() != first {
		t.Error("an entry of an earlier term counts")
	}
	if !l.committed(2) || l.clockReading.Load() == first {
		t.Error("an entry of its own term does not count")
	}
}
