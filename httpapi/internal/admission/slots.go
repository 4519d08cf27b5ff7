package admission

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"time"
	"unique"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// A slotPool is a semaphore with a fair queue. It has a fixed number of admission slots, and a request needs one to
// run. It is safe for concurrent use.
//
// The queue is ordered by urgency, and then by turn. A renewal's urgency is the time that its lease has left, and other
// requests all have the same. A turn is the number of a round in which each client is served once. A client's first
// queued request gets the current turn, and each further one the next higher number. So if client A queues three
// requests and then B queues one, the order is A, B, A, A.
type slotPool struct {
	mu      sync.Mutex        // guards what follows
	free    int               // the number of free slots; 0 while any request is queued
	room    int               // the bytes that are left of the memory budget for queued requests
	waiting []position        // the queue; its first request is admitted next
	turn    uint64            // the current turn: the highest of any request that was admitted from the queue
	turns   map[string]uint64 // the turn for each client's next request
}

// A position is an element of the queue. It holds everything that a scan of the queue compares, so that the scan
// follows no pointers. That matters under overload, when each refusal scans thousands of positions with the lock held.
type position struct {
	owner     unique.Handle[string] // the applicant's client, interned for fast comparison
	urgency   uint64                // lower goes first
	turn      uint64                // among equal urgencies, lower goes first
	applicant *applicant
}

// An applicant is a request that is queued for a slot.
type applicant struct {
	client  string
	bytes   int       // what the request takes of the queue's memory budget
	decided chan bool // receives admit or refuse; has a buffer of one
}

// The decisions about a queued request.
const (
	admit  = true
	refuse = false
)

func newSlotPool(free int) *slotPool {
	return &slotPool{free: free, room: queueBudgetBytes, turns: map[string]uint64{}}
}

// tryTake takes a slot if one is free, and reports whether it did.
func (p *slotPool) tryTake() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.free == 0 {
		return false
	}
	p.free--
	return true
}

// takeOrQueue takes a free slot and returns nil, or else queues the request and returns its applicant. If the queue
// then exceeds its memory budget, requests are refused from its end, which may include this one.
func (p *slotPool) takeOrQueue(client string, urgency uint64, bytes int) *applicant {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.free > 0 {
		p.free--
		return nil
	}
	a := &applicant{client, bytes, make(chan bool, 1)}
	added := position{unique.Make(client), urgency, max(p.turn, p.turns[client]), a}
	p.turns[client] = added.turn + 1
	// The final -1 puts the new request behind those with the same urgency and turn.
	at, _ := slices.BinarySearchFunc(p.waiting, added, func(w, added position) int {
		return cmp.Or(cmp.Compare(w.urgency, added.urgency), cmp.Compare(w.turn, added.turn), -1)
	})
	p.waiting = slices.Insert(p.waiting, at, added)
	p.room -= bytes
	for p.room < 0 {
		p.decide(len(p.waiting)-1, refuse) // adds the request's bytes to room
	}
	return a
}

// withdraw takes an applicant out of the queue. If it has just been admitted, its slot goes to the next request.
func (p *slotPool) withdraw(a *applicant) {
	p.mu.Lock()
	defer p.mu.Unlock()
	i := slices.IndexFunc(p.waiting, func(w position) bool { return w.applicant == a })
	if i >= 0 {
		p.decide(i, refuse)
	} else if <-a.decided { // no longer queued, so the decision has been sent
		p.passSlotOn()
	}
}

// release frees a slot.
func (p *slotPool) release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.passSlotOn()
}

// queued returns how many requests are queued.
func (p *slotPool) queued() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.waiting)
}

// passSlotOn gives a freed slot to the first queued request, or counts it as free. The caller holds the lock.
func (p *slotPool) passSlotOn() {
	if len(p.waiting) == 0 {
		p.free++
		return
	}
	p.decide(0, admit)
}

// decide removes the request at index i from the queue, and tells it whether it was admitted. The caller holds the
// lock.
func (p *slotPool) decide(i int, admitted bool) {
	a := p.waiting[i].applicant
	if admitted {
		p.turn = max(p.turn, p.waiting[i].turn)
	} else {
		// A refused request must not cost its client a turn. So the client's later requests move up, and its last turn
		// becomes available again.
		i = p.moveUp(i)
		if turn := p.waiting[i].turn; p.turns[a.client] == turn+1 {
			p.turns[a.client] = turn
		}
	}
	p.waiting = slices.Delete(p.waiting, i, i+1)
	p.room += a.bytes
	if len(p.waiting) == 0 {
		clear(p.turns)
	} else if len(p.turns) > 2*len(p.waiting)+CommonSlots {
		// The map has far more clients than the queue has requests (CommonSlots is only some slack). Delete the
		// entries at or below the current turn, which have no effect in takeOrQueue.
		maps.DeleteFunc(p.turns, func(_ string, next uint64) bool { return next <= p.turn })
	}
	a.decided <- admitted
}

// moveUp fills the position at index vacant, whose request is leaving the queue: each later request of the same client
// and urgency moves into the position of the one before it. It returns the index of the position that is vacant
// afterwards. The caller holds the lock.
func (p *slotPool) moveUp(vacant int) int {
	waiting := p.waiting
	left := waiting[vacant] // the position of the request that is leaving
	for i := vacant + 1; i < len(waiting) && waiting[i].urgency == left.urgency; i++ {
		if waiting[i].owner == left.owner {
			waiting[vacant].applicant = waiting[i].applicant
			vacant = i
		}
	}
	return vacant
}

// await waits until the applicant has a slot, and returns nil. It returns an overloaded error if the applicant is
// pushed out of the queue, the wait times out, or ctx is done. In those cases it first calls dropBody, and then passes
// the turnstile, so that requests that are refused together continue only a few at a time.
func (p *slotPool) await(ctx context.Context, a *applicant, turnstile Turnstile, dropBody func()) error {
	bound := WaitBound + rand.N(WaitBound) // random, so that requests that arrived together are not refused together
	timeout := time.After(bound)
	select {
	case admitted := <-a.decided:
		if admitted {
			return nil
		}
		dropBody()
		// Delay the refusal until the timeout, because the client would retry immediately.
		turnstile.passAfter(ctx, timeout)
	case <-timeout:
		dropBody()
		p.withdrawInTurn(a, turnstile)
	case <-ctx.Done():
		dropBody()
		p.withdrawInTurn(a, turnstile)
	}
	return problem.New(wire.CodeOverloaded, "this node has too much to do: no turn within "+bound.Round(time.Millisecond).String())
}

// withdrawInTurn passes the Turnstile, and then withdraws the applicant. That paces the withdrawals: each scans the
// whole queue, and thousands can time out together. If the applicant is admitted while it waits at the Turnstile, it
// frees that slot immediately.
func (p *slotPool) withdrawInTurn(a *applicant, turnstile Turnstile) {
	select {
	case turnstile <- struct{}{}: // Turnstile.Pass, written out so that it can be part of the select
		runtime.Gosched()
		<-turnstile
		p.withdraw(a)
	case admitted := <-a.decided:
		if admitted {
			p.release()
		}
		turnstile.Pass()
	}
}
