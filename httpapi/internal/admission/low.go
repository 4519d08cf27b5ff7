package admission

import (
	"io"
)

// A LowTurn runs long work at low priority. The work calls Yield regularly, which moves its goroutine to the end of the
// Go scheduler's global run queue, so that other runnable goroutines go first.
//
// The channel is a semaphore, and must have capacity 1. So only one caller of Yield is in that queue at a time, and the
// others block on the channel. That keeps the queue short, which matters because goroutines that return from disk I/O
// wait in it, too.
type LowTurn chan struct{}

// Yield yields the processor. Call it between two steps of long work.
func (t LowTurn) Yield() { Turnstile(t).Pass() }

const (
	// StepItems is how many items of a list or batch make one step.
	StepItems = 32
	// StepBytes is how many bytes of a large body or answer make one step.
	StepBytes = 64 << 10
)

// YieldAtItem yields once in every StepItems items. Call it for each item of a long loop, with the item's index.
func (t LowTurn) YieldAtItem(i int) {
	if i%StepItems == StepItems-1 {
		t.Yield()
	}
}

// Drain reads and discards input in steps, until EOF or an error. The caller must bound it by size or by a deadline.
func (t LowTurn) Drain(input io.Reader) {
	for {
		if _, err := io.CopyN(io.Discard, input, StepBytes); err != nil {
			return
		}
		t.Yield()
	}
}
