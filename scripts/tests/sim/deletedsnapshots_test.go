package sim

import (
	"testing"
	"time"
)

func TestAFollowerCatchesUpAfterTheLeadersSnapshotsWereDeleted(t *testing.T) {
	inCalmWorld(t, Options{Seed: 1}, func(t *testing.T, w *world, leader *host) {
		behind, third := w.others(leader)[0], w.others(leader)[1]
		behind.crash()
		w.leaveBehind(t, leader, behind)
		time.Sleep(replacementBound) // no ordinary snapshot is due after this
		if !leader.disk.deleteSnapshots() || !lacksSnapshot(leader) {
			t.Fatal("the leader does not need its snapshots")
		}

		w.net.heal()
		w.must(behind.start())

		w.expect(time.Minute, "the follower has caught up", func() bool { return w.recorded(behind) })
		third.crash()
		w.commit(t)
	})
}
