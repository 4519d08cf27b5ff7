package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/clock"
)

// leadership is whether this node leads, and may answer as the leader.
type leadership struct {
	life    *lifecycle
	ready   *readiness
	pauses  *pauses
	leaving atomic.Int32 // above 0 while leadership is being given up: nothing new goes into the log

	reading atomic.Pointer[clock.Reading] // of the cluster clock; nil unless leading
	clock   func() time.Time              // monotonic
}

func newLeadership(life *lifecycle, leaderLease time.Duration) *leadership {
	return &leadership{life: life, ready: newReadiness(), pauses: newPauses(leaderLease), clock: time.Now}
}

// pauses notices that the process stood still (stopped, starved, suspended)
// for as long as the leader lease. Renewals may then wait in its sockets, and must
// be read before any lease expires (P7).
type pauses struct {
	bound time.Duration
	start time.Time
	stamp atomic.Int64  // nanoseconds after start at which the ticker last ran
	count atomic.Uint64 // pauses seen
}

func newPauses(bound time.Duration) *pauses { return &pauses{bound: bound, start: time.Now()} }

// watch stamps the time, and calls paused after each pause.
func (p *pauses) watch(ctx context.Context, paused func()) {
	p.stamp.Store(int64(time.Since(p.start)))
	for ticks := time.Tick(p.bound / 4); await.Next(ctx, ticks); {
		now := time.Since(p.start)
		if now-time.Duration(p.stamp.Load()) >= p.bound {
			p.count.Add(1) // before running says that all is well again
			paused()
		}
		p.stamp.Store(int64(now))
	}
}

// running says that the ticker ran within the bound: the process is not just
// waking from a pause that the ticker has not seen yet.
func (p *pauses) running() bool {
	return time.Since(p.start)-time.Duration(p.stamp.Load()) < p.bound
}

// since reports whether there has been a pause since count had this value.
func (p *pauses) since(count uint64) bool { return !p.running() || p.count.Load() != count }

// readiness is the term in which this leader's state is known to hold all that
// was committed before; 0: none.
type readiness struct {
	mu      sync.Mutex // guards all
	current uint64
	changed chan struct{} // closed at each change
}

func newReadiness() *readiness { return &readiness{changed: make(chan struct{})} }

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

// awaitReady waits until this leader has caught up in its term.
func (l *leadership) awaitReady(ctx context.Context) (term uint64, err error) {
	for {
		term, changed := l.ready.get()
		if term != 0 {
			return term, nil
		}
		mb := l.life.member.Load()
		if mb.raft.State() != raft.Leader {
			return 0, ErrNoLeader
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return 0, ErrNoLeader
		case <-l.life.closed.Done():
			return 0, ErrShuttingDown
		}
	}
}

// committed moves the clock on after an entry, and says whether this node leads in its term.
func (l *leadership) committed(term uint64) bool {
	for {
		r := l.reading.Load()
		if r == nil || r.Term != term {
			return false
		}
		if l.reading.CompareAndSwap(r, r.Rebase()) {
			return true
		}
	}
}
