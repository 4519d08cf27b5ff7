// Package herd measures how many goroutines run ahead of one in the scheduler's global queue, where
// Raft's heartbeats wait. It counts turns, and takes no time.
package herd

import (
	"runtime"
	"sync/atomic"
)

// OneProcessor gives the program a single run queue, until restore is called.
func OneProcessor() (restore func()) {
	before := runtime.GOMAXPROCS(1)
	return func() { runtime.GOMAXPROCS(before) }
}

// A Herd is a number of goroutines that wake at the same time.
type Herd struct {
	size  int64
	ran   atomic.Int64
	begun chan struct{} // closed by the first that runs
}

// New makes a Herd of which none has run.
func New(size int) *Herd { return &Herd{size: int64(size), begun: make(chan struct{})} }

// Ran is called once by each goroutine, where its work begins.
func (h *Herd) Ran() {
	if h.ran.Add(1) == 1 {
		close(h.begun)
	}
}

// MostInOneRound waits until all have run, and returns the most that did so between two turns of the caller.
func (h *Herd) MostInOneRound() int {
	<-h.begun
	var seen, most int64
	for seen < h.size {
		ran := h.ran.Load()
		most = max(most, ran-seen)
		seen = ran
		runtime.Gosched()
	}
	return int(most)
}
