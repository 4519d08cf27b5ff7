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
	InCrowd func()   // is called if the request has to queue for a slot with more than a few others; may be nil

	pool        *slotPool
	slotTimer   *time.Timer // frees the slot when it fires; nil if the request has no slot
	transfer    *transfer   // the memory reserved for a large body or answer, or nil
	state       *transfer   // the memory reserved for a Terraform state, or nil
	isLongLived bool        // the request counts towards its client's limit on watches, waits and streams
	isUpload    bool        // the request counts as an upload of a backup
}

// AwaitSlot waits for an admission slot, and returns an overloaded error if the request gets none. bytes is the size of
// the body. Call it only when the whole body has arrived, so that slow senders occupy no slots.
//
// urgency is called only for a renewal that has to queue; the lowest value is admitted first. dropBody is called
// before a refusal is delayed, to free the body's memory.
func (t *Ticket) AwaitSlot(ctx context.Context, class Class, bytes int, urgency func() uint64, dropBody func()) error {
	p := t.Control.slotsFor(class, bytes)
	if p == nil { // this class of requests needs no slot
		return nil
	}
	if !p.tryTake() {
		rank := uint64(0)
		if p == t.Control.slots[Batch] || p == t.Control.slots[Renewal] {
			rank = urgency()
		}
		if a := p.takeOrQueue(t.Client, rank, bytes+queuedOverheadBytes); a != nil {
			if t.InCrowd != nil && p.queued() > fewQueued {
				t.InCrowd()
			}
			if err := p.await(ctx, a, t.Control.turnstileFor(class), dropBody); err != nil {
				return err
			}
		}
	}
	t.pool, t.slotTimer = p, time.AfterFunc(maxSlotTime, p.release)
	return nil
}

// FreeSlot frees the request's slot, if it still has one.
func (t *Ticket) FreeSlot() {
	// If Stop returns false, the timer has fired, and frees the slot itself.
	if t.slotTimer != nil && t.slotTimer.Stop() {
		t.pool.release()
	}
	t.slotTimer = nil
}

// FreeSlotSoon frees the request's slot after forwardedSlotTime. Call it for a forwarded request that may wait long at
// the leader, as in a lease's queue.
func (t *Ticket) FreeSlotSoon() {
	if t.slotTimer != nil && t.slotTimer.Stop() {
		t.slotTimer.Reset(forwardedSlotTime)
	}
}

// DelayIfCrowded briefly delays a refusal, if the request has a slot and others are queued for one. Without a leader,
// thousands of clients would otherwise be refused and retry immediately, while the election needs the processor.
func (t *Ticket) DelayIfCrowded(ctx context.Context) {
	if t.slotTimer == nil || t.pool.queued() == 0 {
		return
	}
	select {
	case <-time.After(refusalPause):
	case <-ctx.Done():
	}
}

// CountUpload counts the request as an upload of a backup until End. It returns an error if too many are in progress.
func (t *Ticket) CountUpload() error {
	select {
	case t.Control.uploads <- struct{}{}:
		t.isUpload = true
		return nil
	default:
		return problem.New(wire.CodeTooManyRequests, "this node takes as many uploads as it may: wait until one of them has ended")
	}
}

// End frees everything that the request holds. Call it once.
func (t *Ticket) End() {
	t.FreeTransfer()
	t.FreeState()
	t.FreeSlot()
	if t.isLongLived {
		t.Control.clients.remove(t.Client)
	}
	if t.isUpload {
		<-t.Control.uploads
	}
}
