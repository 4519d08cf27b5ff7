package sim

import (
	"math/rand/v2"
	"testing"

	"fencepost/scripts/testkit/bubble"
)

// Without late messages, these faults demand reportBound.
func TestP8_ALeaderThatNobodyReachesGivesWayWithinTenSeconds(t *testing.T) {
	for name, land := range map[string]func(*world, *rand.Rand) bool{"firewall": firewallLeader, "false address": leadWithFalseHTTP} {
		var r *Report
		landed := false
		script := func(w *world) {
			for attempt := 0; attempt < 5 && !landed; attempt++ {
				landed = land(w, w.newRand())
			}
		}
		bubble.Test(t, func(*testing.T) { r = Run(Options{Seed: 1, script: script}) })
		if failed := r.Failed(); len(failed) > 0 || !landed {
			t.Errorf("%s: landed %t, with these findings: %q", name, landed, failed)
		}
	}
}
