package sim

import (
	"context"
	"fmt"
	"time"

	"fencepost/fsm"
	"fencepost/scripts/testkit/check"
)

// A new cluster's index jumps by the wall clock before the cluster serves anything. This file has the faults of that
// first jump, and its check. The world's seed chooses among them.

// yearsToToday is what a wall clock that is set adds to fake time, which begins in 2000.
const yearsToToday = 27

// The names of the faults, for Report.Landed.
const (
	noClocksAtFirst      = "no clock is set when the cluster forms"
	crashDuringFirstJump = "the leader crashes during the first jump"
)

// firstJumpBound is how long a new cluster may take to elect a leader and to jump.
const firstJumpBound = 30 * time.Second

func (h *host) wallClock() time.Time {
	if h.clockUnset.Load() {
		return time.Now()
	}
	return time.Now().AddDate(yearsToToday, 0, 0)
}

// planFirstJump gives one world in five small tokens, as in a cluster that an older version has founded. Its hosts
// never get a clock, and it has restores, which must then jump without one. In another world of the five, the hosts get
// their clocks late.
func (w *world) planFirstJump() {
	w.config.SmallTokens = w.opts.Seed%5 == 0
	w.restores = w.restores || w.config.SmallTokens
	for _, h := range w.hosts {
		h.clockUnset.Store(w.config.SmallTokens || w.opts.Faults > 0 && w.opts.Seed%5 == 1)
	}
}

// disturbFirstJump returns when the cluster has jumped, if it is to do so. The clients are already asking.
func (w *world) disturbFirstJump(landed map[string]int) {
	if w.config.SmallTokens || w.opts.Faults == 0 {
		return
	}
	if w.hosts[0].clockUnset.Load() && w.setOneFollowersClock() {
		landed[noClocksAtFirst]++
	}
	if w.opts.Seed%5 == 2 && w.crashLeaderThatJumps() {
		landed[crashDuringFirstJump]++
	}
	jumped := func(s *fsm.State) bool { return s.RestoreFloor() > 0 }
	if w.awaitLeaderWith(jumped) == nil {
		w.wrong.add("the new cluster has not made its first jump")
	}
	for _, h := range w.hosts {
		h.clockUnset.Store(false)
	}
}

// setOneFollowersClock lets a leader without a clock wait for a while, and then gives it a node to hand over to.
func (w *world) setOneFollowersClock() bool {
	leader := w.awaitLeaderWith(func(*fsm.State) bool { return true })
	time.Sleep(time.Second)
	for _, h := range w.hosts {
		if h != leader {
			h.clockUnset.Store(false)
			break
		}
	}
	return leader != nil
}

// crashLeaderThatJumps crashes the leader between the two entries of the first jump, and restarts it. It reports
// whether it has met that moment.
func (w *world) crashLeaderThatJumps() (between bool) {
	leader := w.awaitLeaderWith(func(s *fsm.State) bool {
		_, between = s.Staged()
		return between || s.RestoreFloor() > 0
	})
	if leader == nil || !leader.crash() {
		return false
	}
	w.must(leader.start())
	return between
}

// awaitLeaderWith returns the leader as soon as its state satisfies matches, or nil after firstJumpBound.
func (w *world) awaitLeaderWith(matches func(*fsm.State) bool) *host {
	const pause = 100 * time.Microsecond
	for range firstJumpBound / pause {
		found := false
		leader := w.leader()
		if leader != nil {
			_, err := leader.up.Load().node.Read(context.Background(), true, func(s *fsm.State) { found = matches(s) })
			w.must(err)
		}
		if found {
			return leader
		}
		time.Sleep(pause)
	}
	return nil
}

// jumpsFirst demands that a new cluster's log has no other command before or within the first jump.
func (w *world) jumpsFirst(log []check.Entry) *check.Verdict {
	v := &check.Verdict{Name: "P1 a new cluster jumps before it serves", Note: "this world has small tokens"}
	if w.config.SmallTokens {
		return v
	}
	for _, e := range log {
		switch {
		case e.Command == nil || e.Command.GetRestoreBegin() != nil:
		case e.Command.GetRestoreCommit().GetSinceMs() > 0 && e.Index > 1<<48:
			v.Note = fmt.Sprintf("to index %d", e.Index)
			return v
		default:
			v.Find("entry %d comes before the first jump: %v", e.Index, e.Command)
			return v
		}
	}
	v.Find("the log has no first jump")
	return v
}
