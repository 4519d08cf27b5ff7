package transport

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/pipeline"
)

const (
	// maxHeld and maxHeldBytes are what a leader can have in flight.
	maxHeld      = pipeline.Depth
	maxHeldBytes = pipeline.MaxBytes + messageBytes
	// maxHoldTime outlasts a retransmission or a new connection, and ends before the leader's timeout.
	// It need not follow the flags: they only raise that timeout, and an append that is refused early is sent again.
	maxHoldTime = 800 * time.Millisecond
)

// A reorderBuffer holds overlapping appends that have overtaken earlier ones. It only saves time:
// Raft still compares each append with its log, and the leader sends a refused one again.
type reorderBuffer struct {
	node Node
	held []heldAppend // in the order of arrival; only the receiving goroutine uses it

	storing atomic.Uint64 // the last entry of the latest delivered append, which Raft's log may not show yet
	broken  atomic.Bool   // an append was refused or is overdue, so its successors would wait in vain
}

type heldAppend struct {
	rpc      raft.RPC
	bytes    int
	deadline time.Time
}

// isEarly reports whether a message is an overlapping append of the current term that would leave a gap in the log.
func (b *reorderBuffer) isEarly(message any) bool {
	r := b.node.runningRaft()
	if r == nil || !isOverlapping(message) {
		return false
	}
	q := message.(*raft.AppendEntriesRequest)
	return q.Term == r.CurrentTerm() && q.PrevLogEntry > max(b.storing.Load(), r.LastIndex())
}

// hold keeps an early append until next returns it. False: the caller must refuse it.
func (b *reorderBuffer) hold(rpc raft.RPC) bool {
	bytes := pipeline.Bytes(rpc.Command.(*raft.AppendEntriesRequest))
	total := bytes
	for _, h := range b.held {
		total += h.bytes
	}
	if b.broken.Load() || len(b.held) == maxHeld || total > maxHeldBytes {
		return false
	}
	b.held = append(b.held, heldAppend{rpc, bytes, time.Now().Add(maxHoldTime)})
	return true
}

// next returns the next message from the network, or else an append that has no reason to wait
// any longer. It returns false once closed is closed.
func (b *reorderBuffer) next(network <-chan raft.RPC, closed <-chan struct{}) (raft.RPC, bool) {
	for {
		var overdue <-chan time.Time
		if len(b.held) > 0 {
			select {
			case rpc := <-network: // a vote or a newer leader's message goes first
				return rpc, true
			default:
			}
			if rpc, ok := b.take(b.isDue); ok {
				return b.withSuccessors(rpc, closed), true
			}
			overdue = time.After(time.Until(b.held[0].deadline))
		}
		select {
		case rpc := <-network:
			return rpc, true
		case <-overdue:
			b.broken.Store(true)
		case <-closed:
			return raft.RPC{}, false
		}
	}
}

// isDue reports whether a held append can now be delivered, or must be refused.
func (b *reorderBuffer) isDue(rpc raft.RPC) bool {
	return b.broken.Load() || !b.isEarly(rpc.Command)
}

// withSuccessors joins an append with the held ones that continue it.
func (b *reorderBuffer) withSuccessors(rpc raft.RPC, closed <-chan struct{}) raft.RPC {
	for {
		successor, ok := b.take(func(held raft.RPC) bool { return continues(rpc, held) })
		if !ok {
			return rpc
		}
		rpc = join(rpc, successor, closed)
	}
}

// take removes the oldest held append that matches.
func (b *reorderBuffer) take(matches func(raft.RPC) bool) (raft.RPC, bool) {
	for i, h := range b.held {
		if matches(h.rpc) {
			b.held = slices.Delete(b.held, i, i+1)
			return h.rpc, true
		}
	}
	return raft.RPC{}, false
}

// noteDelivered is called when Raft has taken a message, and has therefore finished all earlier ones.
func (b *reorderBuffer) noteDelivered(message any) {
	q, ok := message.(*raft.AppendEntriesRequest)
	if !ok || len(q.Entries) == 0 {
		return
	}
	b.storing.Store(q.Entries[len(q.Entries)-1].Index)
	b.broken.Store(false)
}
