package client

import (
	"sync"
	"time"

	"fencepost/client/internal/call"
	"fencepost/client/internal/clock"
)

const (
	minMargin = 10 * time.Millisecond
	// renewParts and pullParts: a lease is renewed a third of its TTL after the
	// last time, and from a sixth on together with one that is due, so that the
	// leases of a client fall into step.
	renewParts = 3
	// When one lease is due, others with similar TTLs are renewed early, in the same request, if they would be due
	// within TTL/earlyRenewParts anyway. So the leases of a client come to share their renewal requests.
	earlyRenewParts = 6
	// Timers don't follow the wall clock, so they miss the time that a machine sleeps. The keeper therefore checks
	// the clocks every TTL/clockCheckParts, and at least every maxClockCheckInterval.
	clockCheckParts       = 20
	maxClockCheckInterval = time.Second
)

// keeper keeps the leases of a client. One goroutine, which ends when there are
// none, sleeps until the next deadline or renewal; renewals run beside it.
type keeper struct {
	caller *call.Caller
	hooks  Hooks
	wake   chan struct{} // room for one

	// Losses are logged apart from hooks, because either can block.
	hookRunner, logRunner hookRunner
	lossesToLog           hookQueue

	mu      sync.Mutex // guards what follows and the state of each lease; never held over I/O or user code
	leases  map[*Lease]struct{}
	running bool
	wakesAt time.Time // of the running goroutine, at the latest
}

func newKeeper(caller *call.Caller, hooks Hooks) *keeper {
	return &keeper{
		caller:     caller,
		hooks:      hooks,
		wake:       make(chan struct{}, 1),
		hookRunner: hookRunner{log: caller.Log, maxBlocked: maxBlockedHooks},
		logRunner:  hookRunner{log: caller.Log},
		leases:     make(map[*Lease]struct{}),
	}
}

// find returns a kept lease that matches, or nil.
func (k *keeper) find(matches func(*Lease) bool) *Lease {
	k.mu.Lock()
	defer k.mu.Unlock()
	for l := range k.leases {
		if matches(l) {
			return l
		}
	}
	return nil
}

// add begins to keep a lease; an error, and the lease has ended, if there is
// nothing left to keep.
func (k *keeper) add(l *Lease) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	reason := ""
	switch {
	case k.caller.Tasks.Stopped():
		reason = LostClosed
	case k.caller.Now().Reached(l.deadline):
		reason = LostDeadline
	}
	if reason != "" {
		k.drop(l, l.lostError(reason))
		close(l.lost)
		return l.ended
	}
	k.leases[l] = struct{}{}
	k.queueLeaseHook(l, k.hooks.Acquired, false) // false: this hook is never skipped
	if !k.running {
		k.running = true
		k.caller.Tasks.Start(k.run) // close stops the tasks under the mutex, so this starts
	}
	// A step visits all leases, so one for each new lease would take quadratic time.
	if now := k.caller.Now(); now.Mono.Add(l.idleFor(now)).Before(k.wakesAt) {
		k.wakeUp()
	}
	return nil
}

// wakeUp makes the run goroutine take its next step now. It never blocks.
func (k *keeper) wakeUp() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// check looks at the clocks, and tells why a lease has ended.
func (k *keeper) check(l *Lease) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.caller.Now()
	k.expire(l, now)
	if l.ended == nil && l.renewal.batch == nil && now.Reached(l.renewal.due) {
		k.wakeUp() // the keeper's timer may have stood still while the machine slept
	}
	return l.ended
}

func (k *keeper) expire(l *Lease, now clock.Instant) {
	if l.ended == nil && now.Reached(l.deadline) {
		k.lose(l, l.lostError(LostDeadline))
	}
}

// lose ends a lease that has not ended. The caller has the mutex: whoever sees
// the end sees all of it. Cancelling calls nobody, it only wakes.
func (k *keeper) lose(l *Lease, cause error) {
	if l.ended != nil {
		return
	}
	k.drop(l, cause)
	k.logLoss(l, cause)
	close(l.lost)
	if f := k.hooks.Lost; f != nil {
		k.queueHook(l, func() { f(l, cause) }, false) // false: this hook is never skipped
	}
}

func (k *keeper) drop(l *Lease, cause error) {
	l.ended = cause
	delete(k.leases, l)
	l.renewal.batch = nil
	l.renewal.closeRounds(0, len(l.renewal.open), (*round).endNow)
	if l.stopWork != nil {
		l.stopWork(cause)
	}
	l.cancel(cause)
	if cause != ErrReleased {
		l.writes.stop(cause)
	}
	if len(k.leases) == 0 {
		k.wakeUp() // so that the run goroutine returns
	}
}

// lostError returns the error for a loss of the lease for this reason. The caller must hold the keeper's mutex.
func (l *Lease) lostError(reason string) *LostError {
	return &LostError{Name: l.Name(), Token: l.Token(), Reason: reason, Last: l.renewal.lastErr}
}

// release is the local part of Lease.Release: it ends the lease with ErrReleased, unless it has already ended.
// It returns true if the cluster has already confirmed the end, so that no release request is needed.
func (k *keeper) release(l *Lease) (endConfirmed bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.expire(l, k.caller.Now())
	if l.ended == nil {
		k.drop(l, ErrReleased)
		k.queueLeaseHook(l, k.hooks.Released, false) // false: this hook is never skipped
	}
	return l.endConfirmed
}

// confirmRelease records that the cluster has answered the release request.
// It reports whether the lease's deadline has passed.
func (k *keeper) confirmRelease(l *Lease) (expired bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	l.endConfirmed = true
	return k.caller.Now().Reached(l.deadline)
}

// queueLeaseHook has the hook f called with l in the background, after the lease's earlier hooks. It does nothing if f
// is nil. If skippable is set, the call is dropped while earlier hooks have not returned.
func (k *keeper) queueLeaseHook(l *Lease, f func(*Lease), skippable bool) {
	if f != nil {
		k.queueHook(l, func() { f(l) }, skippable)
	}
}

func (k *keeper) close() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.caller.Tasks.Stop()
	for l := range k.leases {
		k.lose(l, l.lostError(LostClosed))
	}
	k.wakeUp()
}

// run keeps the leases until there are none.
func (k *keeper) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		next, more := k.step()
		if !more {
			return
		}
		k.caller.Discovery.KeepWarm()
		timer.Reset(next)
		select {
		case <-timer.C:
		case <-k.wake:
		}
	}
}

// step does what is due, deadlines first, and says how long there is nothing more
// to do.
func (k *keeper) step() (next time.Duration, more bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.caller.Now()
	for l := range k.leases {
		k.expire(l, now)
	}
	if len(k.leases) == 0 {
		k.running = false
		return 0, false
	}
	k.startBatches(now)
	next = maxClockCheckInterval
	for l := range k.leases {
		next = min(next, l.idleFor(now))
	}
	k.wakesAt = now.Mono.Add(next)
	return max(next, 0), true
}

// idleFor is how long the keeper has nothing to do for this lease.
func (l *Lease) idleFor(now clock.Instant) time.Duration {
	idle := min(now.Until(l.deadline), max(l.ttl/clockCheckParts, minMargin))
	if l.renewal.batch == nil {
		idle = min(idle, now.Until(l.renewal.due))
	}
	return idle
}
