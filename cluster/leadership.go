package cluster

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/clock"
)

// leadership is whether this node leads, and may answer as the leader.
type leadership struct {
	life          *lifecycle
	ready         *readiness
	confirmations *confirmations
	pauses        *pauses
	reprove       chan struct{} // buffer of one: prove leadership again
	handOverTerm  atomic.Uint64 // a term in which it began to hand leadership over
	leaving       atomic.Int32  // above 0 while leadership is being given up: nothing new goes into the log

	reading atomic.Pointer[clock.Reading] // of the cluster clock; nil unless leading
	clock   func() time.Time              // monotonic
}

func newLeadership(life *lifecycle, leaderLease time.Duration) *leadership {
	return &leadership{
		life: life, ready: newReadiness(), confirmations: &confirmations{wake: make(chan struct{}, 1)}, pauses: newPauses(leaderLease),
		reprove: make(chan struct{}, 1), clock: time.Now,
	}
}

// pauses notices that the process stood still (stopped, starved, suspended)
// for as long as the leader lease: others may have elected a leader meanwhile,
// and answers to questions that were asked before the pause prove nothing.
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
			p.count.Add(1)
			paused() // before running says that all is well again
		}
		p.stamp.Store(int64(now))
	}
}

// running says that the ticker ran within the bound: the process is not just
// waking from a pause that the ticker has not seen yet.
func (p *pauses) running() bool {
	return time.Since(p.start)-time.Duration(p.stamp.Load()) < p.bound
}

// readiness is the term in which this leader's state is known to hold all that
// was committed before; 0: none.
type readiness struct {
	mu      sync.Mutex // guards all
	current uint64
	held    int           // holds: it stays 0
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

// hold drops readiness and keeps it down until letGo.
func (r *readiness) hold() {
	r.mu.Lock()
	r.held++
	r.mu.Unlock()
	r.set(0)
}

func (r *readiness) letGo() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.held--
}

// set says whether it could: not while readiness is held down.
func (r *readiness) set(term uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.held > 0 && term != 0 {
		return false
	}
	if r.current != term {
		r.current = term
		close(r.changed)
		r.changed = make(chan struct{})
	}
	return true
}

// confirmations lets all reads that wait at one moment share one confirmation of
// leadership, which begins after each of them has read.
type confirmations struct {
	mu   sync.Mutex // guards next
	next *confirmation
	wake chan struct{} // buffer of one
}

type confirmation struct {
	done chan struct{}
	err  error // set before done is closed
}

func (c *confirmations) confirm(ctx, closed context.Context) error {
	c.mu.Lock()
	if c.next == nil {
		c.next = &confirmation{done: make(chan struct{})}
	}
	mine := c.next
	c.mu.Unlock()
	await.Signal(c.wake)
	select {
	case <-mine.done:
		return mine.err
	case <-ctx.Done():
		return errNotProven
	case <-closed.Done():
		return ErrShuttingDown
	}
}

func (c *confirmations) take() *confirmation {
	c.mu.Lock()
	defer c.mu.Unlock()
	next := c.next
	c.next = nil
	return next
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
			return 0, errNotProven
		case <-l.life.closed.Done():
			return 0, ErrShuttingDown
		}
	}
}

// runConfirms serves confirmations until the node closes.
func (l *leadership) runConfirms(ctx context.Context) {
	for await.Next(ctx, l.confirmations.wake) {
		if c := l.confirmations.take(); c != nil {
			c.err = l.verifyLeader(ctx)
			close(c.done)
		}
	}
}

// verifyLeader asks a quorum whether this node leads. Raft may never answer
// while the disk hangs, so the answer is not waited for longer than a read.
func (l *leadership) verifyLeader(ctx context.Context) error {
	mb := l.life.member.Load()
	if mb == nil {
		return ErrNoLeader
	}
	answer := make(chan error, 1)
	go func() { answer <- mb.raft.VerifyLeader().Error() }()
	select {
	case err := <-answer:
		if err != nil {
			return fmt.Errorf("%w: %w", ErrNoLeader, err)
		}
		return nil
	case <-time.After(readBound):
		return errNotProven
	case <-ctx.Done():
		return ErrShuttingDown
	}
}

// dropReady makes the leader prove itself again before it answers reads.
func (l *leadership) dropReady() {
	l.ready.set(0)
	await.Signal(l.reprove)
}

// steady says that no pause is waiting to be dealt with.
func (l *leadership) steady() bool { return l.pauses.running() && l.ready.term() != 0 }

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
