package client

import (
	"fmt"
	"runtime/debug"
)

// Hooks are functions that the client calls when something happens to a [Lease], such as for metrics. Any may be nil.
//
// The hooks of one lease run one at a time, in order, in a goroutine of their own. So a slow hook delays neither
// renewals nor the report of a loss. If a hook panics, the client recovers, and reports that lease as lost.
type Hooks struct {
	// Acquired is called when the client has acquired a lease.
	Acquired func(*Lease)
	// Renewed is called after a renewal. It is skipped while an earlier hook of the lease is still running.
	Renewed func(*Lease)
	// RenewFailed is called after a failed renewal, which the client retries until the lease ends.
	// It is skipped like Renewed.
	RenewFailed func(*Lease, error)
	// Lost is called when a lease is lost. The error matches ErrLost.
	Lost func(*Lease, error)
	// Released is called when Lease.Release begins.
	Released func(*Lease)
}

// hookQueue has the hooks of a lease that are still to be called. Guarded by the
// keeper's mutex.
type hookQueue struct {
	waiting []func()
	running bool
}

// hook has f called after the hooks before it. The caller has the mutex. skip
// leaves it out if others are waiting.
func (k *keeper) hook(l *Lease, f func(), skip bool) {
	if skip && (l.hooks.running || len(l.hooks.waiting) > 0) {
		return
	}
	l.hooks.waiting = append(l.hooks.waiting, f)
	if !l.hooks.running {
		l.hooks.running = true
		go k.runHooks(l) // not waited for: it may be what calls Close
	}
}

func (k *keeper) runHooks(l *Lease) {
	done := false
	defer func() {
		if !done { // a hook has ended this goroutine
			go k.runHooks(l)
		}
	}()
	for {
		k.mu.Lock()
		if len(l.hooks.waiting) == 0 {
			l.hooks.running, done = false, true
			k.mu.Unlock()
			return
		}
		f := l.hooks.waiting[0]
		l.hooks.waiting = l.hooks.waiting[1:]
		k.mu.Unlock()
		k.runHook(l, f)
	}
}

func (k *keeper) runHook(l *Lease, f func()) {
	returned := false
	defer func() {
		p := recover()
		if returned {
			return
		}
		if p == nil {
			p = "runtime.Goexit"
		}
		k.mu.Lock()
		k.lose(l, &LostError{Name: l.Name(), Token: l.Token(), Reason: LostPanic, Last: fmt.Errorf("a hook panicked: %v", p)})
		k.mu.Unlock()
		k.caller.Log.Error("a hook panicked, so its lease is given up", "lease", l.Name(), "token", l.Token(), "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
	}()
	f()
	returned = true
}
