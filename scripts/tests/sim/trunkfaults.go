package sim

import (
	"math/rand/v2"
	"slices"
	"time"
)

// The faults in this file hit one trunk, while all else between its two nodes works.

// busyTrunkBound is how long a fault waits for a trunk with an unanswered request.
const busyTrunkBound = 2 * time.Second

// takeBusyTrunk waits until a trunk has an unanswered request, and reserves it for the caller's fault. It returns nil
// if none has. For half of the time, it takes only a trunk of one random kind, or the busiest kind would get most faults.
func (w *world) takeBusyTrunk(r *rand.Rand) *trunk {
	traffic := []string{"ordinary", "urgent", "waits"}[r.IntN(3)]
	for began := time.Now(); time.Since(began) < busyTrunkBound; time.Sleep(wayBound) {
		anyKind := time.Since(began) > busyTrunkBound/2
		for _, t := range w.trunks.all() {
			if (anyKind || t.traffic == traffic) && t.unanswered.Load() > 0 && t.disturbed.CompareAndSwap(false, true) {
				return t
			}
		}
	}
	return nil
}

// cutTrunk resets a trunk's connection, which both nodes notice at once.
func cutTrunk(w *world, r *rand.Rand) bool {
	t := w.takeBusyTrunk(r)
	if t == nil {
		return false
	}
	t.Conn.Close()
	return true
}

// hang makes one direction of a trunk hang, or both, and returns them.
func (t *trunk) hang(r *rand.Rand) []*flow {
	flows := [][]*flow{{&t.toLeader}, {&t.toFollower}, {&t.toLeader, &t.toFollower}}[r.IntN(3)]
	for _, f := range flows {
		f.hang()
	}
	return flows
}

// hangTrunkForGood never ends the hang, so the follower must give up on the trunk.
func hangTrunkForGood(w *world, r *rand.Rand) bool {
	t := w.takeBusyTrunk(r)
	if t == nil {
		return false
	}
	flows := t.hang(r)
	time.Sleep(between(r, 2*time.Second, 4*time.Second))
	return slices.ContainsFunc(flows, (*flow).holdsData)
}

// hangTrunkForAWhile delivers the frames late. In about half of the cases, the follower has closed the trunk by then.
func hangTrunkForAWhile(w *world, r *rand.Rand) bool {
	t := w.takeBusyTrunk(r)
	if t == nil {
		return false
	}
	defer t.disturbed.Store(false)
	flows := t.hang(r)
	time.Sleep(between(r, 100*time.Millisecond, 3*time.Second))
	landed := slices.ContainsFunc(flows, (*flow).holdsData)
	for _, f := range flows {
		f.resume()
	}
	return landed
}
