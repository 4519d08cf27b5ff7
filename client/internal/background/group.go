// Package background tracks the goroutines of a client, so that the client's Close can stop them and wait for them.
package background

import (
	"context"
	"sync"
	"time"
)

// A Group is a set of background tasks. It shuts down in two steps. Stop cancels routine work, such as polling. Wait
// then gives cleanup work, such as releasing a lease, some more time before it cancels that, too. A Group is safe for
// concurrent use.
type Group struct {
	routine    context.Context
	endRoutine context.CancelFunc
	cleanup    context.Context
	endCleanup context.CancelFunc
	running    sync.WaitGroup

	mu      sync.Mutex // guards stopped, so that no task starts after Stop
	stopped bool
}

// New returns a group without tasks.
func New() *Group {
	g := new(Group)
	g.cleanup, g.endCleanup = context.WithCancel(context.Background())
	g.routine, g.endRoutine = context.WithCancel(g.cleanup)
	return g
}

// Context returns the context for routine work. Stop cancels it.
func (g *Group) Context() context.Context { return g.routine }

// CleanupContext returns the context for work that should finish even after Stop. Wait cancels it.
func (g *Group) CleanupContext() context.Context { return g.cleanup }

// Start runs a task in a goroutine. After Stop, it does nothing and returns false.
func (g *Group) Start(task func()) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopped {
		return false
	}
	g.running.Go(task)
	return true
}

// Continue runs a follow-up task in a goroutine, even after Stop. Only a running task of the group may call it, so that
// Wait can't have returned yet.
func (g *Group) Continue(task func()) { g.running.Go(task) }

// Stopped reports whether Stop was called.
func (g *Group) Stopped() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.stopped
}

// Stop cancels routine work, and refuses new tasks.
func (g *Group) Stop() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stopped = true
	g.endRoutine()
}

// Wait blocks until all tasks have returned. If that takes longer than grace, it cancels the cleanup work. Call Stop
// first.
func (g *Group) Wait(grace time.Duration) {
	timer := time.AfterFunc(grace, g.endCleanup)
	defer timer.Stop()
	g.running.Wait()
	g.endCleanup()
}
