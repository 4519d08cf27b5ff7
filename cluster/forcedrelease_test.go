package cluster

import (
	"testing"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// An admin can release a lease during an upgrade, too. Only the history's word for it waits for the last member.
func TestP14_AForcedReleaseNeedsNoUpgrade(t *testing.T) {
	inMixedSim(t, 1, func(t *testing.T, s *sim, old int) {
		l := s.leader()
		for _, understands := range []uint32{1, fsm.SinceForcedRelease - 1, fsm.SinceForcedRelease} {
			s.announce(old, understands)
			release := &fsmpb.Release{Name: "db", Token: l.mustAcquire("db", time.Hour).Token, Forced: true}
			r, err := l.Release(t.Context(), time.Now(), release)
			if err != nil || !r.Outcome.Released || release.Forced != (understands == fsm.SinceForcedRelease) {
				t.Fatalf("with version %d, %v got %v, %v", understands, release, r.Outcome, err)
			}
		}
	})
}
