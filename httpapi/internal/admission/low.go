package admission

import (
	"io"
)

// LowTurn is how long work gets the processor only when nobody else wants it: between two steps
// it stands at the end of the scheduler's queue. One at a time does so; the others wait for
// that one, since those that come back from the disk stand in the same queue.
type LowTurn chan struct{}

// Step is called between two steps.
func (t LowTurn) Step() { Turnstile(t).Pass() }

const (
	// StepItems is how many items of a list or batch are one step,
	StepItems = 32
	// and StepBytes how much of a large body or answer.
	StepBytes = 64 << 10
)

// Item is called between the items of long work.
func (t LowTurn) Item(i int) {
	if i%StepItems == StepItems-1 {
		t.Step()
	}
}

// Drain reads and discards input in steps, until it ends or fails. The caller bounds it by size or by a deadline.
func (t LowTurn) Drain(input io.Reader) {
	for {
		if _, err := io.CopyN(io.Discard, input, StepBytes); err != nil {
			return
		}
		t.Step()
	}
}
