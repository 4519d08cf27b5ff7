package partition

import (
	"context"
	"sync"
)

// A gate bounds concurrent requests, first come, first served. Unlike a channel's, its limit can change.
type gate struct {
	mu      sync.Mutex // guards what follows
	limit   int
	inside  int
	waiting []*turn
}

type turn struct {
	admitted  chan struct{}
	abandoned bool
}

func (g *gate) setLimit(limit int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.limit = limit
	g.admit()
}

// enter waits for a place, which the caller must leave. It is false if ctx ended first.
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

// admit needs the mutex.
func (g *gate) admit() {
	for len(g.waiting) > 0 && g.inside < g.limit {
		if t := g.waiting[0]; !t.abandoned {
			g.inside++
			close(t.admitted)
		}
		g.waiting = g.waiting[1:]
	}
}
