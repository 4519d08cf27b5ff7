package admission

import (
	"context"
	"net"
	"time"

	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// A Ticket has all that one request takes of a Control, until End. One goroutine may use it.
type Ticket struct {
	Control *Control
	Client  string   // a principal or, where nobody has authenticated, an address
	Conn    net.Conn // closed if a large transfer is cut off; nil in tests that have none

	places      *places     // where it was admitted,
	slotTimer   *time.Timer // frees the slot when it fires; nil if the request has no slot
	large       *transfer   // of its body or answer; nil: none that is large
	state       *transfer   // of a Terraform state; nil: none
	isLongLived bool        // the request counts towards its client's limit on watches, waits and streams
	uploads     bool
}

// Enter waits for a place. It is called when the whole body is here, so that slow senders take
// no places. urgency is only called for a renewal that has to wait: the lowest goes first.
// turnedAway is called before a refusal is delayed, so that the body can be dropped.
func (t *Ticket) Enter(ctx context.Context, class Class, bytes int, urgency func() uint64, turnedAway func()) error {
	p := t.Control.placesFor(class, bytes)
	if p == nil {
		return nil
	}
	if !p.tryEnter() {
		rank := uint64(0)
		if p == t.Control.places[Batch] || p == t.Control.places[Renewal] {
			rank = urgency()
		}
		if a := p.apply(t.Client, rank, bytes+waitingCost); a != nil {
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

// Leave gives the place back, if the request still has one.
func (t *Ticket) Leave() {
	// If Stop returns false, the timer has fired, and frees the slot itself.
	if t.slotTimer != nil && t.slotTimer.Stop() {
		t.places.leave()
	}
	t.slotTimer = nil
}

// LeaveSoon is for a forwarded request that may come to wait for a lease.
func (t *Ticket) LeaveSoon() {
	if t.slotTimer != nil && t.slotTimer.Stop() {
		t.slotTimer.Reset(forwardedWait)
	}
}

// Pause holds up a refusal while others wait for a place. Thousands of clients that are refused
// at once, because there is no leader, are back at once, and an election wants the processor.
func (t *Ticket) Pause(ctx context.Context) {
	if t.slotTimer == nil || !t.places.crowded() {
		return
	}
	select {
	case <-time.After(refusalPause):
	case <-ctx.Done():
	}
}

// Upload admits the upload of a backup.
func (t *Ticket) Upload() error {
	select {
	case t.Control.uploads <- struct{}{}:
		t.uploads = true
		return nil
	default:
		return problem.New(wire.CodeTooManyRequests, "this node takes as many uploads as it may: wait until one of them has ended")
	}
}

// End gives everything back.
func (t *Ticket) End() {
	t.Transferred()
	t.DropState()
	t.Leave()
	if t.isLongLived {
		t.Control.clients.remove(t.Client)
	}
	if t.uploads {
		<-t.Control.uploads
	}
}
