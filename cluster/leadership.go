package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/clock"
	"fencepost/cluster/internal/lifecycle"
)

// leadership tracks whether this node may act as the leader. Winning Raft's election is not enough. Reads need the
// leader to be ready (see readiness). Proposals need a reading of the cluster clock: its value at the last commit, to
// which the time since then is added.
type leadership struct {
	life         *lifecycle.Phase
	ready        *readiness
	pauses       *pauses
	steppingDown atomic.Int32 // above 0 during a hand-over or resignation, when no new command may enter the log

	clockReading atomic.Pointer[clock.Reading] // the cluster clock at the last commit; nil unless this node leads
	clock        func() time.Time              // the monotonic clock, which simulations replace
}

func newLeadership(life *lifecycle.Phase, leaderLease time.Duration) *leadership {
	return &leadership{life: life, ready: newReadiness(), pauses: newPauses(leaderLease), clock: time.Now}
}

// pauses detects that this process did not run for at least Config.LeaderLease, because it was stopped, starved or
// suspended. Renewals may then be waiting in its sockets, and must be read before any lease expires (P7).
type pauses struct {
	bound time.Duration // the shortest gap that counts as a pause
	start time.Time     // the origin of stamp
	stamp atomic.Int64  // when watch last ran, in nanoseconds after start
	count atomic.Uint64 // the number of pauses so far
}

func newPauses(bound time.Duration) *pauses { return &pauses{bound: bound, start: time.Now()} }

// watch stores the current time in stamp, four times per bound, until ctx is done. If the previous stamp is at least
// bound old, it counts a pause and calls paused.
func (p *pauses) watch(ctx context.Context, paused func()) {
	p.stamp.Store(int64(time.Since(p.start)))
	for ticks := time.Tick(p.bound / 4); await.Next(ctx, ticks); {
		now := time.Since(p.start)
		if now-time.Duration(p.stamp.Load()) >= p.bound {
			// Count before stamp is updated. Otherwise p.pausedSince could see a fresh stamp with the old count, and
			// miss this pause.
			p.count.Add(1)
			paused()
		}
		p.stamp.Store(int64(now))
	}
}

// running reports whether stamp is less than p.bound old. If not, the process is just waking from a pause that watch
// has not counted yet.
func (p *pauses) running() bool {
	return time.Since(p.start)-time.Duration(p.stamp.Load()) < p.bound
}

// pausedSince reports whether there has been a pause since p.count had the given value.
func (p *pauses) pausedSince(count uint64) bool { return !p.running() || p.count.Load() != count }

// readiness holds the term in which this node is ready as leader: it has applied everything that was committed
// before that term.
type readiness struct {
	mu      sync.Mutex    // guards the other fields
	current uint64        // the term; 0 if this node is not a ready leader
	changed chan struct{} // closed and replaced whenever current changes
}

func newReadiness() *readiness { return &readiness{changed: make(chan struct{})} }

// get returns the term, and a channel that is closed when the term changes.
func (r *readiness) get() (uint64, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.current, r.changed
}

func (r *readiness) term() uint64 {
	t, _ := r.get()
	return t
}

func (r *readiness) set(term uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current != term {
		r.current = term
		close(r.changed)
		r.changed = make(chan struct{})
	}
}

// awaitReady waits until this node is ready as leader, and returns its term. It returns ErrNoLeader if the node
// does not lead, or ctx is done first.
func (l *leadership) awaitReady(ctx context.Context) (term uint64, err error) {
	for {
		term, changed := l.ready.get()
		if term != 0 {
			return term, nil
		}
		mb := l.life.Member()
		if mb.Raft.State() != raft.Leader {
			return 0, ErrNoLeader
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return 0, ErrNoLeader
		case <-l.life.Closed.Done(): // the node is being closed
			return 0, ErrShuttingDown
		}
	}
}

// committed is called whenever a command is applied, with that command's term. If this node leads in that term, it
// moves the reading forward to this commit, and returns true. The cluster clock runs for at most two seconds past the
// reading, so this keeps the clock going.
func (l *leadership) committed(term uint64) bool {
	for {
		r := l.clockReading.Load()
		if r == nil || r.Term != term {
			return false
		}
		if l.clockReading.CompareAndSwap(r, r.Rebase()) {
			return true
		}
	}
}
