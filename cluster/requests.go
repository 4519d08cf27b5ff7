package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"fencepost/cluster/internal/batch"
	"fencepost/cluster/internal/waits"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// This file has the requests that change leases and keys. Acquire is the most involved, because its client may
// disconnect while it waits. Package internal/waits tracks the attempts of each acquire, and cancels a place in
// the queue or a grant that no client is going to receive.
//
// Each attempt is attached to its acquire in waits while it runs, and is then detached with one of these endings:
//   - Answered: the client gets the grant.
//   - PassedOn: the grant goes to the node that forwarded the request.
//   - Unanswered: the client has disconnected, or the outcome is unknown.
//   - Refused: the attempt has left nothing to cancel.

// AcquireOptions connect an acquisition to the client that waits for it. All fields are optional.
type AcquireOptions struct {
	// Placed is called when Raft has the request, so that no later request can overtake it. If the request has to queue
	// for Raft, Placed is also called before that.
	Placed func()
	// Queued is called if the request starts to wait in a lease's queue. It then costs no more work, so the
	// caller can free its admission slot.
	Queued func()
	// Disconnected is called just before a grant is returned. If it reports true, Acquire acts as if its context
	// were done.
	Disconnected func() bool
	// Forwarded is true if another node has forwarded the request. Only that node knows whether the client is
	// still connected, so it may have to Claim the grant before it answers.
	Forwarded bool
}

// Acquire proposes an acquisition. If the request is queued, Acquire waits until it is granted, refused or
// cancelled, or ctx is done. received is when the request arrived.
//
// If ctx is done before the answer, the place in the queue or the grant is cancelled after the waiter grace,
// unless the client retries in time.
func (n *Node) Acquire(ctx context.Context, received time.Time, c *fsmpb.Acquire, o AcquireOptions) (Reply[*fsmpb.Outcome], error) {
	command := &fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: c}}
	if c.Request == nil { // without an idempotency key, the request can't be retried or cancelled
		return n.proposeWithinQuota(ctx, received, command, o.Placed)
	}
	wait, leadershipEnded := n.waits.Attach(c)
	reply, err := n.proposeWithinQuota(ctx, received, command, o.Placed)
	var attempt uint64 // the number that the state has given this attempt
	if err == nil {
		attempt = reply.Outcome.Attempt
	}
	if err == nil && reply.Outcome.Code == fsmpb.Code_CODE_QUEUED {
		if o.Queued != nil {
			o.Queued()
		}
		reply, err = n.awaitGrant(ctx, leadershipEnded, wait, reply.Index, received)
	}
	// Just before a grant is returned, check that the client is still there.
	if o.Disconnected != nil && howAttemptEnded(ctx, reply.Outcome, err) == waits.Answered && o.Disconnected() {
		reply, err = Reply[*fsmpb.Outcome]{}, fmt.Errorf("%w: the client has disconnected", ErrOutcomeUnknown)
	}
	ending := howAttemptEnded(ctx, reply.Outcome, err)
	if ending == waits.Answered && o.Forwarded {
		ending = waits.PassedOn
	}
	if unclaimed := n.waits.Detach(wait, ending); unclaimed {
		reply.Claim = attempt
	}
	if ending == waits.Unanswered && err == nil {
		// The grant is going to be cancelled, so don't return it: the client might still be connected, and would
		// use the lease.
		return Reply[*fsmpb.Outcome]{}, fmt.Errorf("%w: %w", ErrOutcomeUnknown, context.Cause(ctx))
	}
	return reply, err
}

// Claim is called on behalf of the node that forwarded an acquire, before that node passes the grant to its
// client. attempt is Reply.Claim. If Claim returns true, the grant will not be cancelled. If it returns false,
// the grant may be cancelled, so the client must be told that the outcome is unknown, and retry.
//
// An unclaimed grant is cancelled after the waiter grace. So a forwarding node that stalls, or has lost its
// client, does not keep the lease from the next waiter.
func (n *Node) Claim(c *fsmpb.Acquire, attempt uint64) bool {
	return n.waits.Claim(c, attempt)
}

// Unclaim undoes a Claim, because the client disconnected before it was answered.
func (n *Node) Unclaim(c *fsmpb.Acquire, attempt uint64) {
	n.waits.Unclaim(c, attempt)
}

// howAttemptEnded classifies the result of an acquire attempt for Waits.Detach. Answered means that there is a
// grant, and the client is still waiting for it.
func howAttemptEnded(ctx context.Context, o *fsmpb.Outcome, err error) waits.Ending {
	switch {
	case errors.Is(err, ErrOutcomeUnknown):
		return waits.Unanswered
	case err != nil || o.Code != fsmpb.Code_CODE_OK:
		return waits.Refused
	case ctx.Err() != nil:
		return waits.Unanswered
	}
	return waits.Answered
}

// awaitGrant waits for the entry that decides a queued request. queuedIndex is the index of this attempt's entry,
// which queued the request or found it in the queue.
//
// Decisions before that index are ignored, so the answer always comes from this attempt's entry or a later one. The
// client may have abandoned an earlier attempt, and the leader's Cancel of that attempt could undo an earlier grant.
func (n *Node) awaitGrant(ctx context.Context, leadershipEnded <-chan struct{}, wait *waits.Wait, queuedIndex uint64, received time.Time) (Reply[*fsmpb.Outcome], error) {
	var none Reply[*fsmpb.Outcome]
	for {
		decision, changed := n.waits.DecisionAfter(wait, queuedIndex)
		if decision != nil {
			return Reply[*fsmpb.Outcome]{Outcome: decision.Outcome, Index: decision.Index, Waited: max(0, decision.Stamped.Sub(received))}, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return none, fmt.Errorf("%w: %w", ErrOutcomeUnknown, context.Cause(ctx))
		case <-leadershipEnded:
			return none, fmt.Errorf("%w: this node leads no longer; the place in the queue is kept", ErrOutcomeUnknown)
		case <-n.life.Closed.Done():
			return none, fmt.Errorf("%w: the node is going down; the place in the queue is kept", ErrOutcomeUnknown)
		}
	}
}

// Cancel proposes to cancel an acquire: it removes the waiter from the queue, or releases the acquire's grant.
func (n *Node) Cancel(ctx context.Context, received time.Time, c *fsmpb.Cancel) (Reply[*fsmpb.Outcome], error) {
	return n.proposeWithinQuota(ctx, received, &fsmpb.Command{Op: &fsmpb.Command_Cancel{Cancel: c}}, nil)
}

// Withdraw cancels an acquire although its client has not asked for that, for example because its access was revoked.
// It does immediately what would happen at the end of the waiter grace. As then, a grant that another attempt has
// delivered to the client is not cancelled. The outcome has Cancelled set if the request now has neither a place in
// the queue nor the lease.
func (n *Node) Withdraw(ctx context.Context, c *fsmpb.Cancel) (none Reply[*fsmpb.Outcome], err error) {
	if c.Request == nil {
		return none, fmt.Errorf("%w: an acquire without an idempotency key can't be cancelled", ErrOutcomeUnknown)
	}
	n.waits.Withdraw(ctx, n.proposer.log(), c)
	var applied bool
	n.machine.View(func(s *fsm.State) { applied = s.Remembers(c.Principal, c.Request) })
	if !applied { // the acquire may still be in flight; if so, it is applied before this Tick
		if err := n.proposer.submit(ctx, n.machine.Tick()); err != nil {
			return none, err
		}
		n.waits.Withdraw(ctx, n.proposer.log(), c)
	}
	var remains bool // the acquire is still queued or granted
	n.machine.View(func(s *fsm.State) { _, _, remains = s.Attempt(c.Principal, c.Request) })
	return Reply[*fsmpb.Outcome]{Outcome: &fsmpb.Outcome{Name: c.Name, Cancelled: !remains}}, nil
}

// Write proposes a guarded write, which may share a log entry with other writes. A caller can ask the node to make up
// the idempotency key, by giving c.Request an expiry time but no Key. If the outcome is unknown, Reply.Key has the
// key that the node made up.
func (n *Node) Write(ctx context.Context, received time.Time, c *fsmpb.Write) (Reply[*fsmpb.Outcome], error) {
	command := &fsmpb.Command{Op: &fsmpb.Command_Write{Write: c}}
	if err := n.quotas.Check(command); err != nil {
		return Reply[*fsmpb.Outcome]{}, err
	}
	if err := n.proposer.mayPropose(command); err != nil {
		return Reply[*fsmpb.Outcome]{}, err
	}
	return n.proposer.proposeShared(ctx, received, n.writes, batch.Urgency{}, command)
}

// Release proposes a release. received is when the request arrived.
//
// Releases usually share a log entry, and a shared entry can't grant a lease. So the release of a lease with
// waiters gets its own entry, which grants the lease to the next waiter immediately. If a waiter arrives after
// this check, the next Advance grants it the lease.
func (n *Node) Release(ctx context.Context, received time.Time, c *fsmpb.Release) (Reply[*fsmpb.Outcome], error) {
	var hasWaiters bool
	n.machine.View(func(s *fsm.State) {
		if !n.quotas.CanRemember(s, c) {
			c.Request = nil // release without remembering it: a retry can't release the same token twice
		}
		hasWaiters = s.QueueLength(c.Name) > 0
	})
	command := &fsmpb.Command{Op: &fsmpb.Command_Release{Release: c}}
	if hasWaiters || !n.proposer.allUnderstand(fsm.SinceSharedReleases) {
		return n.proposer.propose(ctx, received, command)
	}
	if err := n.proposer.mayPropose(command); err != nil {
		return Reply[*fsmpb.Outcome]{}, err
	}
	return n.proposer.proposeShared(ctx, received, n.releases, batch.Urgency{}, command)
}

func (n *Node) proposeWithinQuota(ctx context.Context, received time.Time, c *fsmpb.Command, placed func()) (Reply[*fsmpb.Outcome], error) {
	if err := n.quotas.Check(c); err != nil {
		return Reply[*fsmpb.Outcome]{}, err
	}
	return n.proposer.proposeInOrder(ctx, received, c, placed)
}

// renewCall holds those renewals of one call of Renew that need a log entry.
type renewCall struct {
	renewals []*fsmpb.Renewal
	leftMS   uint64 // the least time that any of their leases has left
}

// RenewOptions are the optional arguments of Renew.
type RenewOptions struct {
	// Queued is called if the renewals start to wait for a log entry. They then cost no more work, so the caller
	// can free its admission slot.
	Queued func()
	// CanWait lets the renewals wait some tens of milliseconds, to share their log entry with others.
	CanWait bool
}

// CanWait is ignored if any lease of the call has less than minLeftToWaitMS left.
const minLeftToWaitMS = 1000

// Renew extends leases, and returns one outcome for each renewal, in the same order.
//
// Only renewals whose token holds its lease enter the log, so that nobody can fill the log with dead tokens. The
// others are refused from the local state. If all renewals of a call can be refused in that way, even a follower
// answers it.
func (n *Node) Renew(ctx context.Context, renewals []*fsmpb.Renewal, options RenewOptions) (Reply[[]*fsmpb.Outcome], error) {
	var none Reply[[]*fsmpb.Outcome]
	if n.life.Closing() {
		return none, ErrShuttingDown
	}
	if why := n.life.Replaced(); why != nil { // a recovery has replaced this cluster
		return none, why
	}
	answer := Reply[[]*fsmpb.Outcome]{Outcome: make([]*fsmpb.Outcome, len(renewals))}
	call := &renewCall{}
	hasNewerToken := false
	n.machine.View(func(s *fsm.State) { hasNewerToken = call.refuseDead(s, renewals, &answer, stateMayBeOutdated) })
	if len(call.renewals) == 0 {
		return answer, nil
	}
	if err := n.proposer.mayPropose(batch.RenewalsOf(call.renewals)); err != nil {
		return none, err
	}
	if hasNewerToken {
		// A newer leader may have issued that token. If a linearizable read confirms that this node still leads, the
		// token was never issued, and is refused.
		if _, err := n.reader.read(ctx, func(s *fsm.State) { call.refuseDead(s, renewals, &answer, stateConfirmed) }); err != nil {
			return none, err
		}
	}
	if len(call.renewals) == 0 {
		return answer, nil
	}
	// From now on the leader won't cancel these grants as undelivered. If it is already cancelling one, that would
	// undo the renewal. ErrOverloaded tells the client that nothing was applied, and that it may retry.
	if !n.waits.Renewing(call.renewals) {
		return none, fmt.Errorf("%w: a lease is being cancelled, because its acquire was abandoned", ErrOverloaded)
	}
	if options.Queued != nil {
		options.Queued()
	}
	// The lowest rank goes first, so the renewals with the least time left do.
	urgency := batch.Urgency{Rank: call.leftMS, CanWait: options.CanWait && call.leftMS >= minLeftToWaitMS}
	reply, err := n.proposer.proposeShared(ctx, time.Now(), n.renewals, urgency, batch.RenewalsOf(call.renewals))
	if err != nil {
		return none, err
	}
	answer.Index = reply.Index
	// Fill the gaps that refuseDead has left with the entry's outcomes, which are in the same order.
	outcomes := reply.Outcome.Renewals
	for i, o := range answer.Outcome {
		if o == nil {
			answer.Outcome[i], outcomes = outcomes[0], outcomes[1:]
		}
	}
	return answer, nil
}

// These are the values of refuseDead's parameter stateIsCurrent.
const (
	stateMayBeOutdated = false
	stateConfirmed     = true
)

// refuseDead fills answer with a refusal for each renewal whose token does not hold its lease, and never will
// again. It leaves the outcomes of the other renewals nil, and stores those renewals in c.
//
// A token above the state's index is refused only if stateIsCurrent, because an outdated state may lack its
// grant. The result reports whether there is such a token.
func (c *renewCall) refuseDead(s *fsm.State, renewals []*fsmpb.Renewal, answer *Reply[[]*fsmpb.Outcome], stateIsCurrent bool) (hasNewerToken bool) {
	c.renewals, c.leftMS, answer.Index = nil, math.MaxUint64, s.Index()
	for i, r := range renewals {
		leftMS := s.TimeLeftMS(r.GetName(), r.GetToken()) // 0 if the token does not hold the lease
		isNewer := r.GetToken() > s.Index()
		hasNewerToken = hasNewerToken || isNewer
		answer.Outcome[i] = nil
		if leftMS == 0 && (stateIsCurrent || !isNewer) {
			answer.Outcome[i] = s.LeaseLostOutcome(r.GetName(), r.GetToken())
			continue
		}
		c.renewals, c.leftMS = append(c.renewals, r), min(c.leftMS, leftMS)
	}
	return hasNewerToken
}
