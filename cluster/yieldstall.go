package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

const (
	// minStallLook is the least time between two looks at a leader's progress. Half the election timeout replaces it, if that is longer.
	minStallLook = 250 * time.Millisecond
	// stallLooks is how often a leader may be seen with work and without progress: five seconds by
	// default. Looks are counted, not time, so a process that was paused gets its chance to commit.
	stallLooks = 20
	// stuckDiskBounds is how many times DiskBound Raft may take to step down after that.
	stuckDiskBounds = 3
)

// watchCommits makes a leader resign that has work and applies nothing, or whose disk hangs. Raft keeps
// a leader as long as its heartbeats are answered, even if its entries don't get through, or one of
// its goroutines is stuck. This takes no lock that such a goroutine could hold.
func (w *leaderWork) watchCommits(ctx context.Context, mb *member, self string) {
	look := max(minStallLook, w.cfg.Election/2)
	var term, applied, begun uint64
	for stalled := 0; await.Sleep(ctx, look); {
		nowApplied, nowBegun := w.machine.Entries.Load(), w.proposer.begun.Load()
		if w.lead.ready.term() == 0 { // a new leader's first entries are Raft's own, and each takes two flushes
			nowApplied += mb.raft.CommitIndex()
		}
		switch {
		case mb.leads(term) && mb.store.Flushes().Slow >= stallLooks*look:
			stalled += stallLooks / 2 // commits bypass a hung disk only until its queue is full
		case !mb.leads(term) || nowApplied != applied:
			stalled = 0
		case nowBegun != begun || w.proposer.atRaft.Load() > 0 || w.lead.ready.term() == 0:
			stalled++
		}
		if stalled >= stallLooks && !mb.anotherMayDoBetter(self, term, stallLooks/2*look) {
			stalled = stallLooks / 2 // followers that have just caught up are no reason to resign
		}
		if stalled >= stallLooks {
			w.resign(ctx, mb, term)
		}
		term, applied, begun = mb.raft.CurrentTerm(), nowApplied, nowBegun
	}
}

// anotherMayDoBetter is false if there is no other voter, if no majority has room on its disks, or if
// the leader's entries reach a majority that is still catching up. Every leader would have to wait.
func (m *member) anotherMayDoBetter(self string, term uint64, lately time.Duration) bool {
	majority := func(counts func(raft.ServerID) bool) bool {
		others, counted := m.countVoters(self, func(id raft.ServerID) bool { return !m.transport.IsFull(id, lately) && counts(id) })
		return others > 0 && counted+1 > (others+1)/2
	}
	withRoom := majority(func(raft.ServerID) bool { return true })
	reached := majority(func(id raft.ServerID) bool { return m.transport.Receives(id, lately) })
	complete := majority(func(id raft.ServerID) bool { return m.transport.Matched(id, term) >= m.raft.LastIndex() })
	return withRoom && (!reached || complete)
}

// resign gives up the leadership of a term. If Raft does not even notice that, the node exits.
func (w *leaderWork) resign(ctx context.Context, mb *member, term uint64) {
	w.cfg.Logger.Error("this leader cannot commit, and resigns: check its disk, and that large packets reach the other nodes", "term", term)
	w.lead.leaving.Add(1)
	defer w.lead.leaving.Add(-1)
	w.rule.abstain(term, "it could not commit as leader. Check its disk, and that large packets reach the other nodes")
	mb.transport.Resign(term, 0)
	bound := stuckDiskBounds*w.cfg.DiskBound + 2*w.cfg.LeaderLease
	for range bound / leaderRetry {
		if !await.Sleep(ctx, leaderRetry) || !mb.leads(term) {
			return
		}
	}
	w.cfg.Exit(fmt.Sprintf("Raft is stuck: it still leads %s after this node resigned", bound))
}
