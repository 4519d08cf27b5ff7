package admission

import (
	"context"
	"runtime"
	"time"
)

// A Turnstile spreads out goroutines that wake at the same time.
//
// A goroutine that a timer or a channel wakes goes into the local run queue of Go's scheduler. One that
// the network wakes, like Raft's, goes into the global queue, which gets only one turn in 61 while the
// local one has work. So goroutines that wake by the thousand would starve the heartbeats. At a
// Turnstile they park at once, and a few at a time go on from the end of the global queue.
type Turnstile chan struct{}

// NewTurnstile makes a Turnstile that lets so many pass in one round of the scheduler, and fewer on a single processor.
func NewTurnstile(width int) Turnstile { return make(Turnstile, max(1, width/concurrencyDivisor())) }

// Pass returns when it is the caller's turn.
func (t Turnstile) Pass() {
	t <- struct{}{}
	runtime.Gosched()
	<-t
}

// passAfter waits for a timer or the end of ctx, and then for its turn.
func (t Turnstile) passAfter(ctx context.Context, timer <-chan time.Time) {
	select {
	case <-timer:
	case <-ctx.Done():
	}
	t.Pass()
}
