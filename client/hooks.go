package client

import (
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
)

// Hooks are functions that the client calls when something happens to a [Lease], such as for metrics. Any may be nil.
// For each lease, the client calls Acquired, and in the end either Lost or Released.
//
// The hooks of one lease run one at a time, in order, in a goroutine of their own. So a hook that is slow or blocks
// delays that lease's later hooks, including Lost. It does not delay renewals, [Lease.Lost] or [Lease.Context].
// If a hook panics, the client logs that, and keeps the lease.
// Acquired, Lost and Released are never skipped, so if one of them blocks, each lease keeps a goroutine.
// While 10,000 hooks have not returned, the client skips Waiting, Renewed and RenewFailed, and logs a warning.
type Hooks struct {
	// Waiting is called once for an acquire with a [Wait] that has to queue. To find that out, the client first asks
	// without waiting, so an acquire that queues takes one more request. With [WithIdempotencyKey], the client
	// can't make that extra request, and calls Waiting only after the wait.
	Waiting func(name string)
	// Acquired is called when the client has acquired a lease. [Lease.Waited] tells how long that took.
	Acquired func(*Lease)
	// Renewed is called after a renewal. It is skipped while an earlier hook of the lease is still running.
	Renewed func(*Lease)
	// RenewFailed is called after a failed renewal, which the client retries until the lease ends.
	// It, too, is skipped while an earlier hook of the lease is still running.
	RenewFailed func(*Lease, error)
	// Lost is called when a lease is lost. The error matches ErrLost.
	Lost func(*Lease, error)
	// Released is called when Lease.Release begins.
	Released func(*Lease)
}

// maxBlockedHooks is the number of running hooks at which the client begins to skip Waiting, Renewed and RenewFailed.
const maxBlockedHooks = 10_000

// A hookRunner calls the application's functions in separate goroutines, one for each hookQueue, so that they can't
// block the client. It is safe for concurrent use.
type hookRunner struct {
	log        *slog.Logger
	maxBlocked int // skippable hooks are dropped while this many hooks are running

	mu      sync.Mutex // guards the fields below, and the fields pending and running of each hookQueue
	blocked int        // how many hooks have been called and have not returned
	warned  bool       // the warning about skipped hooks was logged; reset when blocked drops to 0
}

// A hookQueue has the hooks of one lease that are still to be called.
type hookQueue struct {
	pending []func() // the calls that have not begun, oldest first
	running bool     // a goroutine is working through the queue

	waitingReported bool // Hooks.Waiting was queued or skipped, so don't call it again; only the acquiring goroutine uses this
}

// add appends f to the queue, and starts a goroutine for the queue if none is running.
func (r *hookRunner) add(q *hookQueue, f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	q.pending = append(q.pending, f)
	if !q.running {
		q.running = true
		go r.run(q) // Client.Close does not wait for this goroutine, because a hook may call Close
	}
}

// acceptsSkippable reports whether a hook that may be skipped should be added to q: the queue must be idle, and fewer
// than maxBlocked hooks may be running. It logs a warning when it first finds that limit reached.
func (r *hookRunner) acceptsSkippable(q *hookQueue) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	full := r.blocked >= r.maxBlocked
	if full && !r.warned {
		r.warned = true
		// Log in a goroutine, because the application's logger may block.
		go r.log.Warn("the hooks Waiting, Renewed and RenewFailed are skipped, because too many hooks have not returned", "limit", r.maxBlocked)
	}
	return !full && !q.running
}

// backlog returns how many calls of the queue have not begun.
func (r *hookRunner) backlog(q *hookQueue) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(q.pending)
}

// run calls the hooks of q in order, until the queue is empty.
func (r *hookRunner) run(q *hookQueue) {
	done := false
	defer func() {
		if !done { // a hook has called runtime.Goexit, so another goroutine must call the rest
			go r.run(q)
		}
	}()
	for f := r.next(q); f != nil; f = r.next(q) {
		r.call(f)
	}
	done = true
}

// next removes the next hook from q and counts it as running, so the caller must pass it to call.
// If q is empty, next marks it as idle, and returns nil.
func (r *hookRunner) next(q *hookQueue) func() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(q.pending) == 0 {
		q.running = false
		return nil
	}
	f := q.pending[0]
	q.pending[0] = nil // so that the closure and its lease can be garbage collected
	q.pending = q.pending[1:]
	r.blocked++
	return f
}

// call calls a hook from next, logs its panic if it has one, and then stops counting it as running.
func (r *hookRunner) call(f func()) {
	defer func() {
		if p := recover(); p != nil {
			r.log.Error("a hook panicked", "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.blocked--
		if r.blocked == 0 {
			r.warned = false
		}
	}()
	f()
}

// A skipRule says whether the call of a hook may be dropped.
type skipRule int

const (
	neverSkipped  skipRule = iota
	skippedIfBusy          // while an earlier hook of the lease is running, or too many hooks are
)

// queueHook queues f behind the lease's earlier hooks. The caller must hold the keeper's mutex.
func (k *keeper) queueHook(l *Lease, f func(), rule skipRule) {
	if l.hooks == nil {
		l.hooks = new(hookQueue)
	}
	if rule == neverSkipped || k.hookRunner.acceptsSkippable(l.hooks) {
		k.hookRunner.add(l.hooks, f)
	}
}

// queueWaitingHook queues the hook Waiting, unless it must be skipped. There is no Lease yet, so the acquire passes a
// queue q of its own. After the grant, q becomes the lease's queue, so Waiting runs before Acquired.
func (k *keeper) queueWaitingHook(name string, q *hookQueue) {
	q.waitingReported = true
	if k.hookRunner.acceptsSkippable(q) {
		k.hookRunner.add(q, func() { k.hooks.Waiting(name) })
	}
}
