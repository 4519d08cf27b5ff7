package cluster

import (
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/clock"
	"fencepost/cluster/internal/gate"
	"fencepost/cluster/internal/leadrule"
	"fencepost/cluster/internal/lifecycle"
	"fencepost/cluster/internal/machine"
	"fencepost/cluster/internal/waits"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

const (
	// While anything has a deadline, the leader proposes a Tick if nothing has been committed for tickEvery. That
	// keeps the cluster clock moving. The promises require a commit at least once a second.
	tickEvery = 800 * time.Millisecond
	// digestEvery is how often the leader proposes a Tick even if other entries commit. A Tick carries the state
	// digest, by which the replicas are compared.
	digestEvery = 10 * time.Second
	// removeEvery is the least time between Advances that only remove old records, since nobody waits for those.
	// It does not apply when many records are due.
	removeEvery = time.Second
	// renewalIntake is how long the leader waits after a pause of its process before it lets leases expire.
	// Renewals that arrived during the pause are processed in that time.
	renewalIntake = 100 * time.Millisecond
	// maxAdvancesInFlight is how many Advances may be in flight.
	maxAdvancesInFlight = 16
	// leaderRetry is the delay before the leader retries a step that failed.
	leaderRetry = 50 * time.Millisecond
)

// leaderWork is the background work of a leader. It makes a new leader ready, and proposes the commands that no
// client asks for: a Tick moves the cluster clock, and an Advance also removes expired holders and old records,
// and grants a lease to the next waiter.
//
// Two facts in lead matter here. lead.ready holds the term in which this node is ready as leader, or 0.
// lead.clockReading is the cluster clock's value at the last commit, from which the current value is computed. It is
// nil unless this node leads, and without it nothing can be proposed.
type leaderWork struct {
	cfg             *Config
	machine         *machine.Machine
	lead            *leadership
	rule            *leadrule.Rule
	proposer        *proposer
	facts           *facts
	waits           *waits.Waits                             // tracks the acquires in progress, and cancels abandoned ones
	maintainMembers func(context.Context, *lifecycle.Member) // the loop that finishes removals and promotions of members

	awaitsWallClock atomic.Bool // this leader can't become ready until its wall clock is set
}

// observeRaft registers a callback for Raft's events. Raft normally sends events to a channel, after asking a filter
// function. Here the filter is the callback: it does the work and returns false, and the channel is nil. Raft calls
// it synchronously, so changes of state arrive on Raft's main goroutine, in order with Raft's own reports of
// leadership on mb.Notify. The callback must never block.
func (n *Node) observeRaft(mb *lifecycle.Member) {
	var ledTerm uint64 // the term in which this node leads; 0 if it does not lead
	var won time.Time  // when it won that term
	mb.Raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		switch event := o.Data.(type) {
		case raft.ResumedHeartbeatObservation:
			n.cfg.Logger.Info("a member answers again", "id", event.PeerID)
		case raft.LeaderObservation:
			if event.LeaderID != "" {
				n.metrics.leaderChanges.Inc()
			}
		case raft.RequestPreVoteRequest, raft.RequestVoteRequest: // a candidate has reached this node
			n.rule.NoteCandidate()
		case raft.RaftState:
			if event == raft.Leader {
				ledTerm, won = mb.Raft.CurrentTerm(), time.Now()
			} else if event == raft.Follower && ledTerm != 0 {
				n.rule.NoteStepDown(ledTerm, time.Since(won)) // may make the node abstain
				ledTerm = 0
				// Report the loss of leadership now. Raft itself does so only after it has stored the new term
				// and its vote. On a slow disk, that takes so long that this node's waiters would lose their
				// places in the queues at the next leader.
				select {
				case mb.Notify <- false:
				default:
				}
			}
		}
		return false
	}))
}

// followLeadership runs serve whenever Raft reports that this node leads, and stops it at the next report. It
// must keep draining mb.Notify, or Raft would block.
func (w *leaderWork) followLeadership(ctx context.Context, mb *lifecycle.Member) {
	stop := func() {}
	defer func() { stop() }()
	for {
		select {
		case <-ctx.Done():
			return
		case leads := <-mb.Notify:
			// Reset everything even if leads is true: two trues in a row mean that leadership was lost and
			// regained.
			stop()
			w.lead.ready.set(0)
			w.lead.clockReading.Store(nil)
			w.proposer.gate.FailWaiters(ErrNoLeader)
			w.waits.Reset()
			if !leads {
				stop = func() {}
				continue
			}
			termCtx, cancel := context.WithCancel(ctx)
			var serving sync.WaitGroup
			serving.Go(func() { w.serve(termCtx, mb) })
			stop = func() { cancel(); serving.Wait() }
		}
	}
}

// serve does the leader's work until ctx is done, which happens when the term ends.
func (w *leaderWork) serve(ctx context.Context, mb *lifecycle.Member) {
	pauses := w.lead.pauses.count.Load()
	for !w.becomeReady(ctx, mb) {
		if !await.Sleep(ctx, leaderRetry) || mb.Raft.State() != raft.Leader {
			return
		}
	}
	w.cfg.Logger.Info("leading", "term", w.lead.ready.term())
	w.waits.Begin()
	var wg sync.WaitGroup
	wg.Go(func() { w.maintainMembers(ctx, mb) })
	wg.Go(func() { w.waits.CancelAbandoned(ctx, w.proposer.log()) })
	w.keepTime(ctx, mb, pauses)
	wg.Wait()
}

// becomeReady makes a new leader ready, and reports whether that succeeded. It first waits until all entries of
// earlier terms are applied, so that the cluster clock continues from their time (P8), and reads miss nothing.
// In a new cluster, it then makes the first jump. Last, it starts the clock, and proposes a first Tick.
func (w *leaderWork) becomeReady(ctx context.Context, mb *lifecycle.Member) bool {
	term := mb.Raft.CurrentTerm()
	if w.lead.steppingDown.Load() > 0 {
		return false
	}
	// Each barrier is a log entry, so don't retry one until the first jump can succeed.
	w.awaitsWallClock.Store(w.facts.clockProblem() != "")
	if w.awaitsWallClock.Load() {
		return false
	}
	err := awaitRaft(ctx, mb.Raft.Barrier(gate.Bound)) // returns once all earlier entries are applied
	if err != nil || mb.Raft.CurrentTerm() != term {
		return false
	}
	if err := w.facts.firstJump.makeIfDue(ctx, mb, term); err != nil {
		return false
	}
	if r := w.lead.clockReading.Load(); r == nil || r.Term != term { // the clock was not started in this term yet
		var clockMS uint64
		w.machine.View(func(s *fsm.State) { clockMS = s.ClockMS() })
		w.lead.clockReading.Store(clock.Start(clockMS, term, w.lead.clock))
		if _, err := w.proposer.propose(ctx, time.Now(), w.machine.Tick()); err != nil {
			return false
		}
	}
	w.lead.ready.set(term)
	mb.Store.Lead(term) // from now on, the log may be written in the background
	return true
}

// keepTime is the leader's only timer. It proposes an Advance when a lease expires or old records are due for
// removal, and Ticks to keep the cluster clock moving. pausesSeen is the number of pauses of this process before
// the term began.
func (w *leaderWork) keepTime(ctx context.Context, mb *lifecycle.Member, pausesSeen uint64) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	var lastTick, lastRemoval time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.machine.Wake: // an applied entry has set an earlier deadline, or the first one
		case <-timer.C:
		}
		if count := w.lead.pauses.count.Load(); count != pausesSeen {
			pausesSeen = count
			if !w.resumeAfterPause(ctx, mb) {
				return
			}
		}
		next, wait := w.dueNext(lastTick, lastRemoval)
		for next != nil {
			// Check before each Advance whether the process was paused again.
			if next.GetAdvance() != nil && w.lead.pauses.pausedSince(pausesSeen) {
				wait = leaderRetry // expire nothing until the outer loop has handled the pause
				break
			}
			if err := w.proposeDue(ctx, next); err != nil && !await.Sleep(ctx, leaderRetry) {
				return
			}
			switch {
			case next.GetTick() != nil:
				lastTick = time.Now()
			case next.GetAdvance() != nil:
				lastRemoval = time.Now()
			}
			next, wait = w.dueNext(lastTick, lastRemoval)
		}
		timer.Reset(max(wait, time.Millisecond))
	}
}

// proposeDue proposes a command that dueNext has returned. One Advance grants a lease to at most one waiter, so
// if several waiters can be granted theirs, it proposes several Advances concurrently.
func (w *leaderWork) proposeDue(ctx context.Context, c *fsmpb.Command) error {
	count := 1
	if c.GetAdvance() != nil {
		w.machine.View(func(s *fsm.State) { count = min(max(s.GrantableCount(), 1), maxAdvancesInFlight) })
	}
	errs := make([]error, count)
	var wg sync.WaitGroup
	for i := 1; i < count; i++ {
		wg.Go(func() { _, errs[i] = w.proposer.propose(ctx, time.Now(), advance()) })
	}
	_, errs[0] = w.proposer.propose(ctx, time.Now(), c)
	wg.Wait()
	return errors.Join(errs...)
}

func advance() *fsmpb.Command {
	return &fsmpb.Command{Op: &fsmpb.Command_Advance{Advance: &fsmpb.Advance{}}}
}

// dueNext returns the command that the leader must propose now. If none is due, it returns nil and the time until
// the next check.
func (w *leaderWork) dueNext(lastTick, lastRemoval time.Time) (*fsmpb.Command, time.Duration) {
	r := w.lead.clockReading.Load()
	if r == nil {
		return nil, leaderRetry
	}
	const never uint64 = math.MaxUint64
	expiryMS, removalMS := never, never
	var hasDeadline, manyToRemove bool
	w.machine.View(func(s *fsm.State) {
		if at, ok := s.NextExpiryMS(); ok {
			expiryMS = at
		}
		if at, ok := s.NextRemovalMS(); ok {
			removalMS = at
		}
		hasDeadline, manyToRemove = s.HasDeadline(), s.RemovesMany()
	})
	now := r.Now()
	// until returns the time until the cluster clock reaches ms. For never, it returns digestEvery, which is
	// the longest wait anyway.
	until := func(ms uint64) time.Duration {
		if ms > math.MaxInt64/uint64(time.Millisecond) {
			return digestEvery
		}
		return time.Duration(int64(ms)*int64(time.Millisecond) - now)
	}
	// An Advance is due if a holder, grace or wait has reached its deadline, a waiter can be granted its lease, or many
	// old records can be removed. For only a few old records, it waits until removeEvery has passed since the last
	// Advance.
	if until(expiryMS) <= 0 || manyToRemove || until(removalMS) <= 0 && time.Since(lastRemoval) >= removeEvery {
		return advance(), 0
	}
	// A Tick is due to keep the clock moving, or to carry the digest. r.Age is the time since the last commit.
	if hasDeadline && r.Age() >= tickEvery || time.Since(lastTick) >= digestEvery {
		return w.machine.Tick(), 0
	}
	// Nothing is due, so wait until the first of the conditions above can become true.
	wait := min(until(expiryMS), digestEvery-time.Since(lastTick))
	if hasDeadline {
		wait = min(wait, tickEvery-r.Age())
	}
	if removalMS != never {
		wait = min(wait, max(until(removalMS), removeEvery-time.Since(lastRemoval)))
	}
	return nil, wait
}

// resumeAfterPause confirms with a majority that this node still leads after a pause of its process. It then
// waits for renewalIntake, so that renewals which arrived during the pause are processed before any lease expires.
// It returns false if leadership could not be confirmed, or ctx is done.
func (w *leaderWork) resumeAfterPause(ctx context.Context, mb *lifecycle.Member) bool {
	w.cfg.Logger.Warn("leadership must be proved again: this process stood still for longer than the leader lease")
	return mb.Transport.ConfirmLeader(ctx, w.lead.ready.term()) == nil && await.Sleep(ctx, renewalIntake)
}
