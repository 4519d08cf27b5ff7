package admission

import (
	"context"
	"net"
	"time"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// A Ticket records what one request holds of the node's limits: an admission slot (the right to run now), memory for a
// large body or answer, and its count as a long-lived request or an upload. It has nothing to do with a waiter's
// ticket in the queue for a lease.
//
// The handler creates a Ticket for each request, calls its methods as the request needs resources, and calls End to
// free them all. A Ticket is not safe for concurrent use.
type Ticket struct {
	Control *Control // the node's limits
	Client  string   // the principal or, if the request is not authenticated, its address
	Conn    net.Conn // is closed to abort a stalled transfer (transfers.go); nil if there is no connection to close

	places      *places     // the set of slots from which the request got its slot
	slotTimer   *time.Timer // frees the slot when it fires; nil if the request has no slot
	large       *transfer   // the memory reserved for a large body or answer, or nil
	state       *transfer   // the memory reserved for a Terraform state, or nil
	isLongLived bool        // the request counts towards its client's limit on watches, waits and streams
	uploads     bool        // the request counts as an upload of a backup (see Upload)
}

// Enter waits for an admission slot, and returns an overloaded error if the request gets none. bytes is the size of
// the body. Call Enter only when the whole body has arrived, so that slow senders occupy no slots.
//
// urgency is called only for a renewal that has to queue; the lowest value is admitted first. turnedAway is called
// before a refusal is delayed, so that the caller can drop the body.
func (t *Ticket) Enter(ctx context.Context, class Class, bytes int, urgency func() uint64, turnedAway func()) error {
	p := t.Control.placesFor(class, bytes)
	if p == nil { // this class of requests needs no slot
		return nil
	}
	if !p.tryEnter() {
		rank := uint64(0)
		if p == t.Control.places[Batch] || p == t.Control.places[Renewal] {
			rank = urgency()
		}
		// apply queues the request, and charges its body plus a fixed overhead to the queue's memory budget. It returns
		// nil if a slot has become free meanwhile, and the request has taken it.
		if a := p.apply(t.Client, rank, bytes+waitingCost); a != nil {
			// The Turnstile paces the refusals, if many requests time out together.
			if err := p.await(ctx, a, t.Control.turnstileFor(class), turnedAway); err != nil {
				return err
			}
		}
	}
	// The slot is freed after a second (placeBound) at the latest, even if the request is still running. So a hung disk
	// or leader can't occupy all slots.
	t.places, t.slotTimer = p, time.AfterFunc(placeBound, p.leave)
	return nil
}

// Leave frees the request's slot, if it still has one.
func (t *Ticket) Leave() {
	// If Stop returns false, the timer has fired, and frees the slot itself.
	if t.slotTimer != nil && t.slotTimer.Stop() {
		t.places.leave()
	}
	t.slotTimer = nil
}

// LeaveSoon frees the request's slot after 100 ms (forwardedWait). It is for a forwarded request that may wait long at
// the leader, as in a lease's queue. Such a wait should occupy no slot, but this node can't see when it begins.
func (t *Ticket) LeaveSoon() {
	if t.slotTimer != nil && t.slotTimer.Stop() {
		t.slotTimer.Reset(forwardedWait)
	}
}

// Pause briefly delays a refusal, if the request has a slot and others are queued for one. Without a leader,
// thousands of clients would otherwise be refused and retry immediately, while the election needs the processor.
func (t *Ticket) Pause(ctx context.Context) {
	if t.slotTimer == nil || !t.places.crowded() {
		return
	}
	select {
	case <-time.After(refusalPause):
	case <-ctx.Done():
	}
}

// Upload counts the request as an upload of a backup until End. It returns an error if too many are in progress.
func (t *Ticket) Upload() error {
	select {
	case t.Control.uploads <- struct{}{}:
		t.uploads = true
		return nil
	default:
		return problem.New(wire.CodeTooManyRequests, "this node takes as many uploads as it may: wait until one of them has ended")
	}
}

// End frees everything that the request holds. Call it once.
func (t *Ticket) End() {
	t.Transferred() // frees t.large
	t.DropState()   // frees t.state
	t.Leave()
	if t.isLongLived {
		t.Control.clients.remove(t.Client)
	}
	if t.uploads {
		<-t.Control.uploads
	}
}
