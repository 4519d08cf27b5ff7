package partition

import (
	"context"
	"sync"
)

// A gate is a semaphore that limits concurrent requests, and admits them in order of arrival.
// A buffered channel would not do, because the limit changes with the number of workers.
type gate struct {
	mu      sync.Mutex // guards the fields below, and turn.abandoned
	limit   int
	inside  int     // how many callers have entered, and have not left yet
	waiting []*turn // oldest first
}

// A turn is one caller's place in the gate's queue.
type turn struct {
	admitted  chan struct{} // is closed when the caller may enter
	abandoned bool          // the caller has stopped waiting
}

func (g *gate) setLimit(limit int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.limit = limit
	g.admit()
}

// enter waits until the gate admits the caller, who must then call leave. It returns false if ctx is done first.
func (g *gate) enter(ctx context.Context) bool {
	t := &turn{admitted: make(chan struct{})}
	g.mu.Lock()
	g.waiting = append(g.waiting, t)
	g.admit()
	g.mu.Unlock()
	select {
	case <-t.admitted:
		return true
	case <-ctx.Done():
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	// The gate may have admitted the caller just as ctx was done.
	select {
	case <-t.admitted:
		return true
	default:
		t.abandoned = true
		return false
	}
}

func (g *gate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inside--
	g.admit()
}

// hasWaiters reports whether any caller is queued at the gate.
func (g *gate) hasWaiters() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.waiting) > 0
}

// admit lets waiting callers in, up to the limit. The caller must hold the mutex.
func (g *gate) admit() {
	for len(g.waiting) > 0 && g.inside < g.limit {
		if t := g.waiting[0]; !t.abandoned {
			g.inside++
			close(t.admitted)
		}
		g.waiting = g.waiting[1:]
	}
}
