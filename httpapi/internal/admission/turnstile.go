package admission

import (
	"context"
	"runtime"
	"time"
)

// A Turnstile spreads out goroutines that wake at the same time.
//
// A goroutine that a timer or a channel wakes goes into a local run queue of Go's scheduler. A goroutine that the
// network wakes, as it does Raft's, goes into the global queue. While the local queue has work, the scheduler takes
// only one goroutine in 61 from the global queue. So thousands of goroutines that wake together would starve Raft's
// heartbeats. At a Turnstile they park immediately, and only a few at a time continue, from the end of the global
// queue. The channel is a semaphore: its capacity is how many goroutines can be in that queue at once.
type Turnstile chan struct{}

// NewTurnstile returns a Turnstile that lets width goroutines pass in one round of the scheduler, or fewer with a
// single processor.
func NewTurnstile(width int) Turnstile { return make(Turnstile, max(1, width/concurrencyDivisor())) }

// Pass parks the caller until the Turnstile has room, and then yields the processor once.
func (t Turnstile) Pass() {
	t <- struct{}{}
	runtime.Gosched()
	<-t
}

// passAfter waits until the timer fires or ctx is done, and then calls Pass.
func (t Turnstile) passAfter(ctx context.Context, timer <-chan time.Time) {
	select {
	case <-timer:
	case <-ctx.Done():
	}
	t.Pass()
}
