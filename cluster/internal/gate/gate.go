// Package gate admits proposals to Raft by priority, a bounded number at a time.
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
	// Slots is how many proposals may be in flight at Raft, whose own
	// queue is first come, first served: what has gone through the gate can no
	// longer be overtaken. It is twice what one append carries, so that the next one stands
	// ready. Half as many cost over a third of the writes
	// at 256 clients, in simulation with a disk of 4 ms.
	Slots = 256
	// Bound is how long a proposal waits for its turn at the gate, and then
	// for Raft to take it. One that was not taken is surely not applied.
	Bound = 2 * time.Second
	// lowerTurn is which of the slots handed to waiters go to a lower class.
	lowerTurn = 16
)

// ErrOverloaded says that a proposal got no turn.
var ErrOverloaded = errors.New("too much in flight")

// A Class orders the proposals that wait for Raft: overload must not cost a live
// holder its lease (P7). The lowest number goes first.
type Class int

const (
	Leader  Class = iota // renewals and ticks, one of each at a time, and members
	Ending               // releases, and Cancels of what waits
	Advance              // leases that are over, and the next in line: a few at a time
	Write
	Acquire // what makes new work, and whatever is not named in ClassOf
	classes // how many there are
)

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

// A Gate admits proposals to Raft, so many at a time. Below that bound nobody
// waits. Above it a slot that becomes free goes to the highest class that waits,
// and in it to who came first; but every sixteenth goes to one of the lower
// classes that wait, the lowest first and then in turn, so that a steady stream
// of one class starves no other for ever.
//
// Its methods may be called from any goroutine. How many may wait is bounded by
// their bytes (Config.MaxInFlightBytes).
type Gate struct {
	mu      sync.Mutex // guards what follows, and all waiters
	free    int        // slots; 0 while anybody waits
	closed  error      // what everybody is told from now on; nil: open
	waiting [classes]list.List
	handed  uint64 // slots that went to waiters
	lower   Class  // which got the last slot of a lower class
}

// waiter is one proposal in a queue.
type waiter struct {
	class   Class
	place   *list.Element // nil: decided
	err     error         // if decided: nil is a slot
	decided chan struct{} // closed then
}

func New(slots int) *Gate { return &Gate{free: slots, lower: classes} }

// Enter waits for a slot, which leave gives back. After an error there is none
// to give back, and surely nothing was handed over: the error is one of the
// sentinels that say so (P10), ErrOverloaded if ctx or the bound came first.
func (g *Gate) Enter(ctx context.Context, c Class, bound time.Duration) error {
	if ctx.Err() != nil {
		return GivenUp(ctx)
	}
	w, err := g.queue(c)
	if w == nil {
		return err
	}
	select {
	case <-w.decided:
		return w.err
	case <-ctx.Done():
		g.withdraw(w)
		return GivenUp(ctx)
	case <-time.After(bound):
		g.withdraw(w)
		return fmt.Errorf("%w: no turn within %s", ErrOverloaded, bound)
	}
}

// EnterNow takes a slot if there is one.
func (g *Gate) EnterNow() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed != nil || g.free == 0 {
		return false
	}
	g.free--
	return true
}

// GivenUp names the cause without being it: a context that ended elsewhere means
// an unknown outcome, and here it does not.
func GivenUp(ctx context.Context) error {
	return fmt.Errorf("%w: given up before its turn: %v", ErrOverloaded, context.Cause(ctx))
}

// queue takes a slot, or a place in the queue if there is none.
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
	w.place = g.waiting[c].PushBack(w)
	return w, nil
}

// withdraw ends a wait. A slot that came at the same moment goes to the next.
func (g *Gate) withdraw(w *waiter) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case w.place != nil:
		g.decide(w, ErrOverloaded)
	case w.err == nil:
		g.pass()
	}
}

// Leave gives a slot back.
func (g *Gate) Leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.pass()
}

// TurnAway ends all waits with the error.
func (g *Gate) TurnAway(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for c := range g.waiting {
		for g.waiting[c].Len() > 0 {
			g.decide(g.first(Class(c)), err)
		}
	}
}

// Close ends all waits, and nobody enters from now on.
func (g *Gate) Close(err error) {
	g.mu.Lock()
	g.closed = err
	g.mu.Unlock()
	g.TurnAway(err)
}

// The methods below are called with the lock held.

// pass hands a slot to whose turn it is.
func (g *Gate) pass() {
	c := g.next()
	if c == classes {
		g.free++
		return
	}
	g.decide(g.first(c), nil)
}

// next is the class whose turn it is; classes: nobody waits.
func (g *Gate) next() Class {
	highest := Class(0)
	for highest < classes && g.waiting[highest].Len() == 0 {
		highest++
	}
	if highest == classes {
		return classes
	}
	g.handed++
	if g.handed%lowerTurn != 0 {
		return highest
	}
	for range classes { // upwards from below the last one, and around
		g.lower--
		if g.lower <= highest {
			g.lower = classes - 1
		}
		if g.waiting[g.lower].Len() > 0 {
			return g.lower // the highest itself, if it is the lowest class
		}
	}
	return highest
}

func (g *Gate) first(c Class) *waiter { return g.waiting[c].Front().Value.(*waiter) }

func (g *Gate) decide(w *waiter, err error) {
	g.waiting[w.class].Remove(w.place)
	w.place, w.err = nil, err
	close(w.decided)
}
