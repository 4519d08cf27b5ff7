package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/lifecycle"
)

const (
	// minStallCheckEvery is the least interval between two checks of a leader's progress. Half the election timeout is
	// used instead, if that is longer.
	minStallCheckEvery = 250 * time.Millisecond
	// A leader resigns once stallChecks checks have found it with work but without progress: five seconds by default.
	// Checks are counted instead of time, so that a process that was paused still gets its chance to commit.
	stallChecks = 20
	// stuckDiskBounds is how long Raft may take to step down after a resignation, in multiples of Config.DiskBound,
	// the longest time that a write to the log may take.
	stuckDiskBounds = 3
)

// resignWhenStalled runs until ctx is done. It makes a leader resign if it has work but applies nothing, or if its
// disk hangs. Raft itself keeps a leader as long as its heartbeats are answered, even if its entries don't get
// through, or one of its goroutines is stuck. resignWhenStalled takes no lock that such a goroutine could hold. self
// is this node's id.
func (w *leaderWork) resignWhenStalled(ctx context.Context, mb *lifecycle.Member, self string) {
	interval := max(minStallCheckEvery, w.cfg.Election/2)
	var term, applied, begun uint64 // as of the previous check: Raft's term, entries applied, proposals begun
	// stalled is a score, and the leader resigns when it reaches stallChecks. A check that finds work but no progress
	// adds 1, and one that finds the disk hanging adds half of stallChecks. Progress resets it to 0. An idle check leaves
	// it as it is. If no other leader could do better, the score is set back to half, and the leader stays.
	//
	// w.lead.ready.term() is 0 until this node is ready as leader.
	for stalled := 0; await.Sleep(ctx, interval); {
		nowApplied, nowBegun := w.machine.AppliedEntries.Load(), w.proposer.begun.Load()
		// A new leader's first entries are Raft's own, which the state machine does not count, and each takes two
		// flushes. So until the leader is ready, commits count as progress too.
		if w.lead.ready.term() == 0 {
			nowApplied += mb.Raft.CommitIndex()
		}
		switch {
		case mb.Leads(term) && mb.Store.Flushes().Slow >= stallChecks*interval:
			// The disk hangs: a flush takes as long as all stallChecks checks together. Two such checks make the
			// leader resign. That holds even while entries are applied, because commits can bypass the leader's disk
			// only until its write queue is full.
			stalled += stallChecks / 2
		case !mb.Leads(term) || nowApplied != applied:
			stalled = 0
		case w.awaitsWallClock.Load(): // it commits nothing on purpose, and hands over if another node has a good clock
			stalled = 0
		// There is no progress, but there is work: new or unanswered proposals, or the leader is not ready yet.
		case nowBegun != begun || w.proposer.atRaft.Load() > 0 || w.lead.ready.term() == 0:
			stalled++
		}
		// If no other leader could do better, keep leading. Set the count back by half, so as not to resign just when
		// the followers have caught up.
		if stalled >= stallChecks && !anotherMayDoBetter(mb, self, term, stallChecks/2*interval) {
			stalled = stallChecks / 2
		}
		if stalled >= stallChecks {
			w.resign(ctx, mb, term)
		}
		term = mb.Raft.CurrentTerm()
		applied, begun = nowApplied, nowBegun
	}
}

// anotherMayDoBetter reports whether another leader might commit where this one can't. It returns false in the cases
// in which every leader would have to wait:
//   - There is no other voter.
//   - No majority has free disk space.
//   - This leader's entries do reach a majority, which is still catching up.
//
// Only the followers' answers within the last window count.
func anotherMayDoBetter(m *lifecycle.Member, self string, term uint64, window time.Duration) bool {
	// majority reports whether this leader, and the followers that have disk space and satisfy matches, are a
	// majority.
	majority := func(matches func(raft.ServerID) bool) bool {
		others, matching := m.CountVoters(self, func(id raft.ServerID) bool { return !m.Transport.IsFull(id, window) && matches(id) })
		return others > 0 && matching+1 > (others+1)/2
	}
	withRoom := majority(func(raft.ServerID) bool { return true })
	reached := majority(func(id raft.ServerID) bool { return m.Transport.Receives(id, window) })
	caughtUp := majority(func(id raft.ServerID) bool { return m.Transport.Matched(id, term) >= m.Raft.LastIndex() })
	// If a majority has room, this leader is at fault either because its entries don't reach a majority, or because a
	// majority has its whole log, and still nothing is applied.
	return withRoom && (!reached || caughtUp)
}

// resign stops this leader's heartbeats in term, so that the others elect a new leader, and waits for Raft to
// step down. If Raft does not, it is stuck, and the process exits.
func (w *leaderWork) resign(ctx context.Context, mb *lifecycle.Member, term uint64) {
	w.cfg.Logger.Error("this leader cannot commit, and resigns: check its disk, and that large packets reach the other nodes", "term", term)
	w.lead.steppingDown.Add(1)
	defer w.lead.steppingDown.Add(-1)
	// Let the others stand for election first.
	w.rule.Abstain(term, "it could not commit as leader. Check its disk, and that large packets reach the other nodes")
	const noTransportAbstention = 0
	mb.Transport.Resign(term, noTransportAbstention)
	bound := stuckDiskBounds*w.cfg.DiskBound + 2*w.cfg.LeaderLease
	for range bound / leaderRetry { // polls every leaderRetry, for bound in total
		if !await.Sleep(ctx, leaderRetry) || !mb.Leads(term) {
			return
		}
	}
	w.cfg.Exit(fmt.Sprintf("Raft is stuck: it still leads %s after this node resigned", bound))
}
