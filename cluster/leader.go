package cluster

import (
	"context"
	"errors"
	"math"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/clock"
	"fencepost/cluster/internal/gate"
	"fencepost/cluster/internal/machine"
	"fencepost/cluster/internal/waits"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

const (
	// tickEvery keeps the clock moving while anything has a deadline: well
	// within the second that the promises allow.
	tickEvery = 800 * time.Millisecond
	// digestEvery is how often a Tick goes out whatever else commits.
	digestEvery = 10 * time.Second
	// removeEvery spaces the removal of old records, which nobody waits for, unless
	// there are many.
	removeEvery = time.Second
	// renewalIntake is how long the leader waits after a pause of its process before it lets leases expire.
	// Renewals that arrived during the pause are processed in that time.
	renewalIntake = 100 * time.Millisecond
	// advancesAtOnce is how many Advances may be in flight.
	advancesAtOnce = 16
	// leaderRetry spaces attempts at leader's work that failed.
	leaderRetry = 50 * time.Millisecond
)

// leaderWork is what a leader does in its term.
type leaderWork struct {
	cfg         *Config
	machine     *machine.Machine
	lead        *leadership
	rule        *eligibility
	proposer    *proposer
	waits       *waits.Waits
	tendMembers func(context.Context, *member)
}

// followLeadership starts and ends the leader's work. Raft's channel is always
// drained: it blocks Raft otherwise.
func (w *leaderWork) followLeadership(ctx context.Context, mb *member) {
	stop := func() {}
	defer func() { stop() }()
	for {
		select {
		case <-ctx.Done():
			return
		case leads := <-mb.notify:
			// Two "true" in a row mean that it was lost and regained.
			stop()
			w.lead.ready.set(0)
			w.lead.reading.Store(nil)
			w.proposer.gate.TurnAway(ErrNoLeader)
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

// serve does a leader's work until its term ends.
func (w *leaderWork) serve(ctx context.Context, mb *member) {
	pauses := w.lead.pauses.count.Load()
	for !w.takeOffice(ctx, mb) {
		if !await.Sleep(ctx, leaderRetry) || mb.raft.State() != raft.Leader {
			return
		}
	}
	w.cfg.Logger.Info("leading", "term", w.lead.ready.term())
	w.waits.Begin()
	var wg sync.WaitGroup
	wg.Go(func() { w.tendMembers(ctx, mb) })
	wg.Go(func() { w.waits.Tend(ctx) })
	w.keepTime(ctx, mb, pauses)
	wg.Wait()
}

// takeOffice makes the leader ready in its term. Everything that was committed before must be
// applied here: the clock continues from there (P8), and reads miss nothing.
func (w *leaderWork) takeOffice(ctx context.Context, mb *member) bool {
	term := mb.raft.CurrentTerm()
	if w.lead.leaving.Load() > 0 || awaitRaft(ctx, nil, mb.raft.Barrier(gate.Bound)) != nil || mb.raft.CurrentTerm() != term {
		return false
	}
	if r := w.lead.reading.Load(); r == nil || r.Term != term {
		var clockMS uint64
		w.machine.View(func(s *fsm.State) { clockMS = s.ClockMS() })
		w.lead.reading.Store(clock.Start(clockMS, term, w.lead.clock))
		if _, err := w.proposer.propose(ctx, time.Now(), w.machine.Tick()); err != nil {
			return false
		}
	}
	w.lead.ready.set(term)
	mb.store.Lead(term)
	return true
}

// keepTime is the leader's only timer. It proposes an Advance when a lease expires or old records are due for
// removal, and Ticks to keep the cluster clock moving. pausesSeen is the number of pauses of this process before
// the term began.
func (w *leaderWork) keepTime(ctx context.Context, mb *member, pausesSeen uint64) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	var lastTick, lastRemoval time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.machine.Wake:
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
			if next.GetAdvance() != nil && w.lead.pauses.since(pausesSeen) {
				wait = leaderRetry // the pause is dealt with first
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

// proposeDue proposes a command that is due. An Advance grants one waiter at most, so if more can
// be granted, several are in flight.
func (w *leaderWork) proposeDue(ctx context.Context, c *fsmpb.Command) error {
	count := 1
	if c.GetAdvance() != nil {
		w.machine.View(func(s *fsm.State) { count = min(max(s.GrantableCount(), 1), advancesAtOnce) })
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

// dueNext is what the leader has to propose next, and in how long.
func (w *leaderWork) dueNext(lastTick, lastRemoval time.Time) (*fsmpb.Command, time.Duration) {
	r := w.lead.reading.Load()
	if r == nil {
		return nil, leaderRetry
	}
	expiryMS, removalMS, hasDeadline, manyToRemove := uint64(math.MaxUint64), uint64(math.MaxUint64), false, false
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
	if removalMS != math.MaxUint64 {
		wait = min(wait, max(until(removalMS), removeEvery-time.Since(lastRemoval)))
	}
	return nil, wait
}

// resumeAfterPause confirms with a majority that this node still leads after a pause of its process. It then
// waits for renewalIntake, so that renewals which arrived during the pause are processed before any lease expires.
// It returns false if leadership could not be confirmed, or ctx is done.
func (w *leaderWork) resumeAfterPause(ctx context.Context, mb *member) bool {
	w.cfg.Logger.Warn("leadership must be proved again: this process stood still for longer than the leader lease")
	return mb.transport.ConfirmLeader(ctx, w.lead.ready.term()) == nil && await.Sleep(ctx, renewalIntake)
}
