package transport

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/pipeline"
)

const (
	// maxHeld and maxHeldBytes limit the held appends to what a leader can have in flight. The leader stops sending
	// only after it has exceeded pipeline.MaxBytes, so there is room for one more message (maxMessageBytes).
	maxHeld      = pipeline.Depth
	maxHeldBytes = pipeline.MaxBytes + maxMessageBytes
	// maxHoldTime is how long an append may wait for its predecessor. That is long enough for a TCP retransmission or a
	// new connection, and shorter than the leader's timeout for the append. The server's flags can only raise the
	// leader's timeout, and an append that is refused too early is sent again, so a constant is enough.
	maxHoldTime = 800 * time.Millisecond
)

// A reorderBuffer puts overlapping appends back in order on a follower. They travel on separate connections, so one
// may arrive early, before its predecessor. The buffer holds such an append until the predecessor has been delivered to
// Raft. That only saves time: Raft still compares each append with its log, and the leader resends a refused one.
type reorderBuffer struct {
	node Node
	held []heldAppend // in the order of arrival; only the receiving goroutine uses it

	lastDelivered atomic.Uint64 // the index of the last entry delivered to Raft, which Raft's log may not show yet
	gaveUp        atomic.Bool   // an append was refused or waited too long, so its successors would wait in vain
}

type heldAppend struct {
	rpc      raft.RPC
	bytes    int       // the size of its entries' data
	deadline time.Time // when it stops waiting for its predecessor
}

// isEarly reports whether a message is an overlapping append of the current term that would leave a gap in the log.
func (b *reorderBuffer) isEarly(message any) bool {
	r := b.node.runningRaft()
	if r == nil || !isOverlapping(message) {
		return false
	}
	q := message.(*raft.AppendEntriesRequest)
	// There is a gap if the entry before the append is neither being stored nor in the log.
	return q.Term == r.CurrentTerm() && q.PrevLogEntry > max(b.lastDelivered.Load(), r.LastIndex())
}

// hold keeps an early append until next returns it. It returns false if the buffer is full or has given up, and the
// caller must then refuse the append.
func (b *reorderBuffer) hold(rpc raft.RPC) bool {
	bytes := pipeline.Bytes(rpc.Command.(*raft.AppendEntriesRequest))
	total := bytes
	for _, h := range b.held {
		total += h.bytes
	}
	if b.gaveUp.Load() || len(b.held) == maxHeld || total > maxHeldBytes {
		return false
	}
	b.held = append(b.held, heldAppend{rpc, bytes, time.Now().Add(maxHoldTime)})
	return true
}

// next blocks until there is a message to process: one from the network, or else a held append that is due. It returns
// false at the transport's shutdown, which the parameter closed signals.
func (b *reorderBuffer) next(network <-chan raft.RPC, closed <-chan struct{}) (raft.RPC, bool) {
	for {
		var overdue <-chan time.Time
		if len(b.held) > 0 {
			select {
			case rpc := <-network: // a vote request or a newer leader's message goes before held appends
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
			b.gaveUp.Store(true) // this makes all held appends due
		case <-closed:
			return raft.RPC{}, false
		}
	}
}

// isDue reports whether a held append should leave the buffer. If the buffer has given up, the append leaves even if
// it is still early. The receiver then tries to hold it again, fails, and refuses it.
func (b *reorderBuffer) isDue(rpc raft.RPC) bool {
	return b.gaveUp.Load() || !b.isEarly(rpc.Command)
}

// withSuccessors merges an append with the held ones that directly follow it in the log, so that they share one flush.
func (b *reorderBuffer) withSuccessors(rpc raft.RPC, closed <-chan struct{}) raft.RPC {
	for {
		successor, ok := b.take(func(held raft.RPC) bool { return continues(rpc, held) })
		if !ok {
			return rpc
		}
		rpc = mergeAppends(rpc, successor, closed)
	}
}

// take removes and returns the oldest held append that matches. It returns false if none does.
func (b *reorderBuffer) take(matches func(raft.RPC) bool) (raft.RPC, bool) {
	for i, h := range b.held {
		if matches(h.rpc) {
			b.held = slices.Delete(b.held, i, i+1)
			return h.rpc, true
		}
	}
	return raft.RPC{}, false
}

// noteDelivered records how far the entries of a delivered append reach. It is called when Raft has taken a message,
// and has therefore finished all earlier ones.
func (b *reorderBuffer) noteDelivered(message any) {
	q, ok := message.(*raft.AppendEntriesRequest)
	if !ok || len(q.Entries) == 0 {
		return
	}
	b.lastDelivered.Store(q.Entries[len(q.Entries)-1].Index)
	b.gaveUp.Store(false)
}
