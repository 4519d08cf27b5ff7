package control

import (
	"context"
	"fmt"
	"math"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// A replacement has two steps. First, replace marks the holders as replaced, and tells the fixture how to acquire the
// lease as their successor. Second, the fixture's acquire arrives, and Acquire releases the former holders in its
// favour. From the first step on, Renew tells the former holders that their renewals have succeeded.

const (
	// maxReplaced bounds how many replaced holders are remembered.
	maxReplaced = 100_000
	// replacedExpiry is the remaining time that Renew reports to a replaced holder. It is long, so that the holder
	// doesn't count its lease as lost even if it stalls.
	replacedExpiry = 24 * time.Hour
)

// replace begins a replacement. The holders keep the lease until the successor asks for it: see Acquire.
//
// A shared lease has several slots. The successor asks for the slots of the replaced holders, and also for all free
// ones. Otherwise free slots could give it the lease at once, beside the holders that it should replace. Its grant
// would then report one of their tokens as the oldest live one, and its writes would not shut them out.
func (n *Node) replace(ctx context.Context, req request) (answer, error) {
	lease, holders, err := n.holders(ctx, req)
	if err != nil {
		return answer{}, err
	}
	tokens := tokensOf(holders)
	freeSlots := lease.Slots - lease.Used()
	next := &successor{Holder: fmt.Sprintf("successor of token %d", tokens[0]), Slots: lease.Slots, Take: freeSlots}

	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.replacedTTLsMS)+len(holders) > maxReplaced {
		return answer{}, fmt.Errorf("at most %d holders can be replaced: start another node", maxReplaced)
	}
	for _, h := range holders {
		n.replacedTTLsMS[grant{req.Name, h.Token}] = h.TTLMS
		next.Take += h.Take
	}
	n.successors[holderLabel{req.Name, next.Holder}] = tokens // for Acquire, which recognizes the successor by its label
	return answer{Tokens: tokens, Successor: next}, nil
}

// Acquire completes a replacement if the acquire comes from a successor, and otherwise just calls the real node. The
// former holders are released only once the successor is first in the queue, so nobody else gets the lease in
// between.
func (n *Node) Acquire(ctx context.Context, received time.Time, c *fsmpb.Acquire, options cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], error) {
	next := holderLabel{c.Name, c.Holder}
	n.mu.Lock()
	formerTokens, isSuccessor := n.successors[next]
	n.mu.Unlock()
	if !isSuccessor {
		return n.Node.Acquire(ctx, received, c, options)
	}

	wait, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	// The real node calls Queued when the acquire has joined the queue. Extend that callback to clear the successor's
	// way.
	queued := options.Queued
	options.Queued = func() {
		if queued != nil {
			queued()
		}
		if err := n.clearWayFor(ctx, next, formerTokens); err != nil {
			abort(err)
		}
	}
	reply, err := n.Node.Acquire(wait, received, c, options)
	if err == nil && reply.Outcome.Code == fsmpb.Code_CODE_OK {
		// If other holders have left meanwhile, the successor may have been granted the lease without queueing. Then
		// clearWayFor has not run, so release the former holders here. Releasing them twice does no harm.
		err = n.release(ctx, c.Name, formerTokens)
	}
	return reply, err
}

// clearWayFor cancels the waiters that are ahead of the successor, and releases the former holders.
// Clients whose wait is cancelled queue again.
func (n *Node) clearWayFor(ctx context.Context, next holderLabel, formerTokens []uint64) error {
	ahead, err := n.waitersAhead(ctx, next)
	if err != nil {
		return err
	}
	for _, w := range ahead {
		err := retry(ctx, func() error {
			_, err := n.Cancel(ctx, time.Now(), &fsmpb.Cancel{Name: next.name, Request: w.Acquire.Request})
			return err
		})
		if err != nil {
			return fmt.Errorf("cancel the wait of %s: %w", w.Acquire.Holder, err)
		}
	}
	return n.release(ctx, next.name, formerTokens)
}

// waitersAhead returns the waiters that are ahead of the successor in the queue.
func (n *Node) waitersAhead(ctx context.Context, next holderLabel) ([]*fsm.Waiter, error) {
	var queue []*fsm.Waiter
	if err := n.read(ctx, func(s *fsm.State) { queue = s.Waiters(next.name, math.MaxInt) }); err != nil {
		return nil, err
	}
	for i, w := range queue {
		if w.Acquire.Holder == next.holder {
			return queue[:i], nil
		}
	}
	return nil, nil // the successor has the lease already
}

// Renew calls the real node, but reports success for each replaced holder, whatever the real outcome was.
func (n *Node) Renew(ctx context.Context, renewals []*fsmpb.Renewal, options cluster.RenewOptions) (cluster.Reply[[]*fsmpb.Outcome], error) {
	reply, err := n.Node.Renew(ctx, renewals, options)
	if err != nil {
		return reply, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for i, r := range renewals {
		if ttl, ok := n.replacedTTLsMS[grant{r.Name, r.Token}]; ok {
			reply.Outcome[i] = &fsmpb.Outcome{Name: r.Name, Token: r.Token, TtlMs: ttl, ExpiresInMs: uint64(replacedExpiry.Milliseconds())}
		}
	}
	return reply, nil
}
