package client

import (
	"sync"
	"time"

	"fencepost/client/internal/call"
	"fencepost/client/internal/clock"
	"fencepost/internal/causes"
)

// This file has the keeper, which tracks the leases that a client holds. It decides when a lease is due for renewal,
// and ends a lease that is lost or released. The renewal requests are in renewals.go.
//
// A lease's deadline here is the client's own. It is earlier than the cluster's by the margin (see WithMargin).
// It is a clock.Instant: a reading of both the monotonic clock (Mono) and the wall clock. It is reached as soon as
// either clock says so.
//
// These fields of a Lease are used here:
//
//   - endCause is why the lease has ended, or nil while it is held. lost is the channel of Lease.Lost.
//   - endConfirmed is true once the cluster has answered that the token no longer holds the lease.
//   - renewal.due is when the next renewal should start.
//   - renewal.batch is the group of leases with which it is being renewed right now, or nil.
//   - renewal.open has its renewal requests ("rounds") that are not answered yet.

const (
	// minMargin is the lower bound of the default margin, and of the interval between checks of the clocks.
	minMargin = 10 * time.Millisecond
	// A lease is due for renewal TTL/renewDivisor after its last renewal.
	renewDivisor = 3
	// When one lease is due, others with similar TTLs are renewed early, in the same request, if they would be due
	// within TTL/earlyRenewDivisor anyway. So the leases of a client come to share their renewal requests.
	earlyRenewDivisor = 6
	// Timers don't follow the wall clock, so they miss the time that a machine sleeps. The keeper therefore checks
	// the clocks every TTL/clockCheckDivisor, and at least every maxClockCheckInterval.
	clockCheckDivisor     = 20
	maxClockCheckInterval = time.Second
)

// A keeper renews the leases of one client, and reports their loss. While it has leases, one goroutine (run) sleeps
// until the next deadline or renewal. The renewals run in goroutines of their own.
type keeper struct {
	caller *call.Caller // sends requests; its Tasks are the client's goroutines, which Client.Close stops
	hooks  Hooks
	wake   chan struct{} // wakes the run goroutine; has a buffer of one

	// A hookRunner calls queued functions in the background. The field hookRunner does so for the application's hooks,
	// and logRunner for the warnings about lost leases in the queue lossesToLog. They are separate, so that a blocked
	// hook does not delay the log, nor a blocked log the hooks.
	hookRunner, logRunner hookRunner
	lossesToLog           hookQueue

	// mu guards the fields below, and the mutable state of each Lease. It is never held during I/O, or while
	// the application's code runs.
	mu      sync.Mutex
	leases  map[*Lease]struct{} // the leases that have not ended
	running bool                // the run goroutine is running
	wakesAt time.Time           // when the run goroutine wakes next, at the latest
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

// find returns one of the keeper's leases for which matches is true, or nil if there is none.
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

// add starts to renew a lease. If the client is closed, or the lease's deadline has already passed,
// add ends the lease instead, and returns a *LostError.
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
		k.endLease(l, l.lostError(reason))
		close(l.lost)
		return l.endCause
	}
	k.leases[l] = struct{}{}
	k.queueLeaseHook(l, k.hooks.Acquired, neverSkipped)
	if !k.running {
		k.running = true
		k.caller.Tasks.Start(k.run) // can't fail: the tasks were not stopped above, and keeper.close needs the mutex
	}
	// Wake the run goroutine only if this lease needs it sooner than planned. Each time that it wakes, it visits
	// all leases, so waking it for every new lease would take quadratic time.
	if now := k.caller.Now(); now.Mono.Add(l.untilNextCheck(now)).Before(k.wakesAt) {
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

// check returns nil if the lease is held, and otherwise the reason why it ended.
// It reads the clocks itself, so it is right even if the run goroutine is late.
func (k *keeper) check(l *Lease) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.caller.Now()
	k.loseIfExpired(l, now)
	if l.endCause == nil && l.needsRenewal(now) {
		k.wakeUp() // the keeper's timer may have stood still while the machine slept
	}
	return l.endCause
}

// loseIfExpired marks the lease as lost if its deadline has passed. The caller must hold the mutex.
func (k *keeper) loseIfExpired(l *Lease, now clock.Instant) {
	if l.endCause == nil && now.Reached(l.deadline) {
		k.lose(l, l.lostError(LostDeadline))
	}
}

// lose ends a lease as lost, and reports the loss through the log, the Lost channel and the hook Lost.
// It does nothing if the lease has already ended.
//
// The caller must hold the mutex, so that other goroutines see all effects of the loss together. It is safe to cancel
// the contexts under the mutex, because that only wakes goroutines, and runs none of the application's code.
func (k *keeper) lose(l *Lease, cause error) {
	if l.endCause != nil {
		return
	}
	k.endLease(l, cause)
	k.logLoss(l, cause)
	close(l.lost)
	if f := k.hooks.Lost; f != nil {
		k.queueHook(l, func() { f(l, cause) }, neverSkipped)
	}
}

// endLease ends a lease, whether it was lost or released: it stops the renewals, and cancels the lease's contexts with
// cause. The caller must hold the mutex.
func (k *keeper) endLease(l *Lease, cause error) {
	l.endCause = cause
	delete(k.leases, l)
	l.renewal.batch = nil
	// Detach the lease from all its unanswered renewal requests, and cancel those that no other lease needs.
	l.renewal.closeRounds(0, len(l.renewal.open), (*round).endNow)
	if l.cancelWork != nil { // it cancels the work of Do, DoAll or Election.Run
		l.cancelWork(cause)
	}
	l.cancel(cause)
	// A loss cancels the writes in flight under the lease. A release first gives them time to finish.
	if cause != ErrReleased {
		l.writes.cancel(cause)
	}
	if len(k.leases) == 0 {
		k.wakeUp() // so that the run goroutine returns
	}
}

// lostError returns the error for a loss of the lease for this reason. The caller must hold the keeper's mutex.
func (l *Lease) lostError(reason string) *LostError {
	cause := causes.Of(&l.causeLink)
	return &LostError{Name: l.Name(), Token: l.Token(), Reason: reason, Last: causes.Bare(cause), cause: cause}
}

// release is the local part of Lease.Release: it ends the lease with ErrReleased, unless it has already ended.
// It returns true if the cluster has already confirmed the end, so that no release request is needed.
func (k *keeper) release(l *Lease) (endConfirmed bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.loseIfExpired(l, k.caller.Now())
	if l.endCause == nil {
		k.endLease(l, ErrReleased)
		k.queueLeaseHook(l, k.hooks.Released, neverSkipped)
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
// is nil.
func (k *keeper) queueLeaseHook(l *Lease, f func(*Lease), rule skipRule) {
	if f != nil {
		k.queueHook(l, func() { f(l) }, rule)
	}
}

// close stops the client's background tasks, and marks all leases as lost.
func (k *keeper) close() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.caller.Tasks.Stop()
	for l := range k.leases {
		k.lose(l, l.lostError(LostClosed))
	}
	k.wakeUp()
}

// run is the keeper's goroutine. It takes a step whenever something is due, and returns when no lease is left.
func (k *keeper) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		next, more := k.step()
		if !more {
			return
		}
		k.caller.Discovery.KeepWarm() // keeps the list of nodes fresh, and spare connections open for a failover
		timer.Reset(next)
		select {
		case <-timer.C:
		case <-k.wake:
		}
	}
}

// step ends the leases whose deadlines have passed, and then starts the renewals that are due.
// It returns how long to sleep until the next step. more is false if no lease is left.
func (k *keeper) step() (next time.Duration, more bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.caller.Now()
	for l := range k.leases {
		k.loseIfExpired(l, now)
	}
	if len(k.leases) == 0 {
		k.running = false
		return 0, false
	}
	k.startBatches(now)
	next = maxClockCheckInterval
	for l := range k.leases {
		next = min(next, l.untilNextCheck(now))
	}
	k.wakesAt = now.Mono.Add(next)
	return max(next, 0), true
}

// needsRenewal reports whether a renewal is due, and has not begun. The caller must hold the keeper's mutex.
func (l *Lease) needsRenewal(now clock.Instant) bool {
	return l.renewal.batch == nil && now.Reached(l.renewal.due)
}

// untilNextCheck returns the time until the keeper must next attend to this lease: for its deadline, its renewal,
// or a check of the clocks. The caller must hold the keeper's mutex.
func (l *Lease) untilNextCheck(now clock.Instant) time.Duration {
	idle := min(now.Until(l.deadline), max(l.ttl/clockCheckDivisor, minMargin))
	if l.renewal.batch == nil {
		idle = min(idle, now.Until(l.renewal.due))
	}
	return idle
}
