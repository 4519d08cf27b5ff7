// Package gate limits how many proposals are in flight at Raft, and admits waiting ones by priority.
//
// A proposal is a command that the leader wants to commit. It takes one of the gate's slots before it is passed to
// Raft, and frees the slot when Raft has answered. A waiter, in this package, is a proposal that waits for a slot.
package gate

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"fencepost/fsm/fsmpb"
)

const (
	// Slots is how many proposals may be in flight at Raft. It is kept small because priorities end at the gate: Raft's
	// own queue is first come, first served. Slots is twice the number of entries that Raft sends to a follower in one
	// message, so that the next message is always ready. With half as many slots, a simulation with 256 clients and a 4
	// ms disk had over a third fewer writes.
	Slots = 256
	// Bound is a timeout that callers apply twice: to a proposal's wait at the gate, and then to its wait until Raft
	// takes it. A proposal that Raft has not taken is definitely not applied.
	Bound = 2 * time.Second
	// lowerClassEvery prevents starvation: of the slots that go to waiters, one in this many goes to a class of lower
	// priority.
	lowerClassEvery = 16
)

// ErrOverloaded means that a proposal got no slot in time.
var ErrOverloaded = errors.New("too much in flight")

// A Class is the priority of a proposal at the gate. Priorities keep overload from costing a live holder its lease (P7).
// The "highest" class, which goes first, has the lowest number.
type Class int

const (
	Leader  Class = iota // renewals and clock ticks (one of each at a time); changes to members or the log format
	Ending               // releases, cancellations of acquires, and freeing the lease names that a restore has blocked
	Advance              // expiries, and grants to the first client in a lease's queue (a few at a time)
	Write                // writes to keys, and restores
	Acquire              // acquires, which create new work, and any command that ClassOf doesn't name
	classes              // the number of classes
	noClass = classes
)

// ClassOf returns the priority of a command.
func ClassOf(c *fsmpb.Command) Class {
	switch c.Op.(type) {
	case *fsmpb.Command_Renew, *fsmpb.Command_Tick, *fsmpb.Command_SetNode, *fsmpb.Command_RemoveNode, *fsmpb.Command_UseFormat:
		return Leader
	case *fsmpb.Command_Release, *fsmpb.Command_Releases, *fsmpb.Command_Cancel, *fsmpb.Command_Unblock:
		return Ending
	case *fsmpb.Command_Advance:
		return Advance
	case *fsmpb.Command_Write, *fsmpb.Command_Writes, *fsmpb.Command_DeletePrefix, *fsmpb.Command_RestoreBegin, *fsmpb.Command_RestoreChunk, *fsmpb.Command_RestoreCommit:
		return Write
	}
	return Acquire
}

// A Gate hands out a fixed number of slots. While a slot is free, no proposal waits. Otherwise a freed slot goes to the
// oldest waiter of the highest class. But one slot in lowerClassEvery goes to the lower classes that have waiters,
// round-robin and starting with the lowest, so that a steady stream of one class can't starve the others.
//
// Its methods may be called from any goroutine. The Gate doesn't limit the number of waiters: the caller limits their
// total size (cluster.Config.MaxInFlightBytes).
type Gate struct {
	mu             sync.Mutex         // guards what follows, and all waiters
	free           int                // the number of free slots; 0 while any proposal waits
	closed         error              // the error given to Close; nil while the gate is open
	waiting        [classes]list.List // a queue of *waiter for each class, oldest first
	slotsPassed    uint64             // how many slots have gone to waiters
	lastLowerClass Class              // the class that was served at the lower classes' last turn; at first, noClass
}

// waiter is one proposal in a queue.
type waiter struct {
	class   Class
	element *list.Element // its element in the queue; nil once the wait is decided
	err     error         // the decision: nil if the waiter got a slot
	decided chan struct{} // closed once the wait is decided
}

// New returns an open Gate with the given number of slots.
func New(slots int) *Gate { return &Gate{free: slots, lastLowerClass: noClass} }

// Full reports whether all slots are taken.
func (g *Gate) Full() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.free == 0
}

// Enter waits for a slot, which the caller must free with Leave. After an error the caller has no slot, and the proposal
// has definitely not reached Raft (P10). The error wraps ErrOverloaded if ctx is done or the timeout passes first.
// Otherwise it is the error given to FailWaiters or Close, which must also mean "not applied".
func (g *Gate) Enter(ctx context.Context, c Class, timeout time.Duration) error {
	if ctx.Err() != nil {
		return GivenUp(ctx)
	}
	w, err := g.queue(c)
	if w == nil { // no wait is needed: the caller has a slot (err is nil), or the gate is closed
		return err
	}
	select {
	case <-w.decided:
		return w.err
	case <-ctx.Done():
		g.withdraw(w)
		return GivenUp(ctx)
	case <-time.After(timeout):
		g.withdraw(w)
		return fmt.Errorf("%w: no turn within %s", ErrOverloaded, timeout)
	}
}

// EnterNow takes a slot without waiting, and reports whether it got one.
func (g *Gate) EnterNow() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed != nil || g.free == 0 {
		return false
	}
	g.free--
	return true
}

// GivenUp returns the error for a proposal whose context was done before it reached Raft. It wraps ErrOverloaded, which
// tells callers that the proposal was definitely not applied. It quotes the context's error, but deliberately doesn't
// wrap it, because callers take a context's error to mean an unknown outcome.
func GivenUp(ctx context.Context) error {
	return fmt.Errorf("%w: given up before its turn: %v", ErrOverloaded, context.Cause(ctx))
}

// queue takes a free slot and returns (nil, nil), or else queues a new waiter and returns it. It returns an error if the
// gate is closed.
func (g *Gate) queue(c Class) (*waiter, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case g.closed != nil:
		return nil, g.closed
	case g.free > 0:
		g.free--
		return nil, nil
	}
	w := &waiter{class: c, decided: make(chan struct{})}
	w.element = g.waiting[c].PushBack(w)
	return w, nil
}

// withdraw ends the wait of a proposal that has given up. If it got a slot at the same moment, the slot is passed on.
func (g *Gate) withdraw(w *waiter) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case w.element != nil: // still queued
		g.decide(w, ErrOverloaded)
	case w.err == nil: // it got a slot
		g.passSlot()
	}
}

// Leave frees a slot.
func (g *Gate) Leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.passSlot()
}

// FailWaiters fails all current waiters with err. The gate stays open.
func (g *Gate) FailWaiters(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for c := range g.waiting {
		for g.waiting[c].Len() > 0 {
			g.decide(g.first(Class(c)), err)
		}
	}
}

// Close fails all current waiters, and all later calls of Enter, with err.
func (g *Gate) Close(err error) {
	g.mu.Lock()
	g.closed = err
	g.mu.Unlock()
	g.FailWaiters(err)
}

// The methods below are called with the lock held.

// passSlot gives a freed slot to the waiter whose turn it is, or counts it as free if there is no waiter.
func (g *Gate) passSlot() {
	c := g.next()
	if c == noClass {
		g.free++
		return
	}
	g.decide(g.first(c), nil)
}

// next returns the class that gets the next slot, or noClass if there is no waiter.
func (g *Gate) next() Class {
	highest := Class(0)
	for highest < classes && g.waiting[highest].Len() == 0 {
		highest++
	}
	if highest == classes {
		return noClass
	}
	g.slotsPassed++
	if g.slotsPassed%lowerClassEvery != 0 {
		return highest
	}
	// It is the lower classes' turn. They are those numbered above highest. Count down from the class that was served
	// at their last turn, wrap around to the greatest number, and take the first class that has a waiter.
	for range classes {
		g.lastLowerClass--
		if g.lastLowerClass <= highest {
			g.lastLowerClass = classes - 1
		}
		if g.waiting[g.lastLowerClass].Len() > 0 {
			return g.lastLowerClass // this equals highest if there is no lower class
		}
	}
	return highest
}

func (g *Gate) first(c Class) *waiter { return g.waiting[c].Front().Value.(*waiter) }

// decide takes a waiter out of its queue and wakes it, with a slot if err is nil.
func (g *Gate) decide(w *waiter, err error) {
	g.waiting[w.class].Remove(w.element)
	w.element, w.err = nil, err
	close(w.decided)
}
