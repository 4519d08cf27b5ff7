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

// AcquireOptions connect an acquisition to the client that waits for it. All are optional.
type AcquireOptions struct {
	// Queued is called if the request begins to wait in a queue: from then on it is no work.
	Queued func()
	// Disconnected is called just before the answer with the lease. True counts as the end of the context.
	Disconnected func() bool
	// Forwarded says that another node has forwarded the request. Only that node knows whether
	// its client is still there to be answered, so it may have to Claim the lease first.
	Forwarded bool
}

// Acquire proposes an acquisition. If the request is queued, Acquire waits until it is granted, refused or
// cancelled, or ctx is done. received is when the request arrived.
//
// If ctx is done before the answer, the place in the queue or the grant is cancelled after the waiter grace,
// unless the client retries in time.
func (n *Node) Acquire(ctx context.Context, received time.Time, c *fsmpb.Acquire, o AcquireOptions) (Reply[*fsmpb.Outcome], error) {
	command := &fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: c}}
	if c.Request == nil {
		return n.proposeWithinQuota(ctx, received, command)
	}
	wait, leadershipEnded := n.waits.Attach(c)
	reply, err := n.proposeWithinQuota(ctx, received, command)
	var attempt uint64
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
	if n.waits.Detach(wait, ending) { // true if the forwarding node has to claim the grant
		reply.Claim = attempt
	}
	if ending == waits.Unanswered && err == nil {
		// It will be cancelled, so it must not be answered either, should the
		// client still be there to read.
		return Reply[*fsmpb.Outcome]{}, fmt.Errorf("%w: %w", ErrOutcomeUnknown, context.Cause(ctx))
	}
	return reply, err
}

// Claim is called by the node that forwarded an acquire, before it answers its client, with
// what the Reply gave for it. True: the lease will not be cancelled. False: it may be, so the
// client must be told that the outcome is unknown, and repeat its request. Without a Claim
// the lease is cancelled after the waiter grace: a node that stalls, or has lost its client,
// doesn't keep the lease from the next one in the queue.
func (n *Node) Claim(c *fsmpb.Acquire, attempt uint64) bool {
	return n.waits.Claim(c, attempt)
}

// Unclaim takes a Claim back, since the client has gone before it was answered.
func (n *Node) Unclaim(c *fsmpb.Acquire, attempt uint64) {
	n.waits.Unclaim(c, attempt)
}

// howAttemptEnded classifies the result of an acquire attempt for Waits.Detach. Answered means that there is a
// grant, and the client is still waiting for it.
func howAttemptEnded(ctx context.Context, o *fsmpb.Outcome, err error) waits.Leaving {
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
		case <-n.life.closed.Done():
			return none, fmt.Errorf("%w: the node is going down; the place in the queue is kept", ErrOutcomeUnknown)
		}
	}
}

// Cancel proposes the end of a wait, or of a grant that nobody picked up.
func (n *Node) Cancel(ctx context.Context, received time.Time, c *fsmpb.Cancel) (Reply[*fsmpb.Outcome], error) {
	return n.proposeWithinQuota(ctx, received, &fsmpb.Command{Op: &fsmpb.Command_Cancel{Cancel: c}})
}

// Withdraw ends an acquisition though its client has not asked for that. It does at once what the end of the
// waiter grace would do, and so spares a lease that another attempt was answered with. Its outcome
// says Cancelled if the request has neither a place nor a lease.
func (n *Node) Withdraw(ctx context.Context, c *fsmpb.Cancel) (none Reply[*fsmpb.Outcome], err error) {
	if c.Request == nil {
		return none, fmt.Errorf("%w: an acquire without an idempotency key can't be cancelled", ErrOutcomeUnknown)
	}
	n.waits.Withdraw(ctx, c)
	var applied bool
	n.machine.View(func(s *fsm.State) { applied = s.Remembers(c.Principal, c.Request) })
	if !applied { // its entry may still be in flight, and is applied before this one
		if err := n.proposer.submit(ctx, n.machine.Tick()); err != nil {
			return none, err
		}
		n.waits.Withdraw(ctx, c)
	}
	var remains bool
	n.machine.View(func(s *fsm.State) { _, _, remains = s.Attempt(c.Principal, c.Request) })
	return Reply[*fsmpb.Outcome]{Outcome: &fsmpb.Outcome{Name: c.Name, Cancelled: !remains}}, nil
}

// Write proposes a guarded write. If its request has no key, but a time until when one would be
// usable, it gets one.
func (n *Node) Write(ctx context.Context, received time.Time, c *fsmpb.Write) (Reply[*fsmpb.Outcome], error) {
	command := &fsmpb.Command{Op: &fsmpb.Command_Write{Write: c}}
	if err := n.quotas.checkQuota(command); err != nil {
		return Reply[*fsmpb.Outcome]{}, err
	}
	if err := n.proposer.mayPropose(command); err != nil {
		return Reply[*fsmpb.Outcome]{}, err
	}
	return n.proposer.proposeShared(ctx, received, n.writes, batch.Urgency{}, command)
}

// Release proposes a release. received is when the request came in.
//
// Releases share an entry, which grants nothing. So one that somebody waits for gets its own, and hands the
// lease over at once. If a waiter arrives after this check, the next Advance grants it.
func (n *Node) Release(ctx context.Context, received time.Time, c *fsmpb.Release) (Reply[*fsmpb.Outcome], error) {
	var hasWaiters bool
	n.machine.View(func(s *fsm.State) {
		if !n.quotas.canRemember(s, c) {
			c.Request = nil // a token is released once, however often it is asked for
		}
		hasWaiters = s.QueueLength(c.Name) > 0
	})
	c.Forced = c.Forced && n.proposer.allUnderstand(fsm.SinceForcedRelease)
	command := &fsmpb.Command{Op: &fsmpb.Command_Release{Release: c}}
	if hasWaiters || !n.proposer.allUnderstand(fsm.SinceSharedReleases) {
		return n.proposer.propose(ctx, received, command)
	}
	if err := n.proposer.mayPropose(command); err != nil {
		return Reply[*fsmpb.Outcome]{}, err
	}
	return n.proposer.proposeShared(ctx, received, n.releases, batch.Urgency{}, command)
}

func (n *Node) proposeWithinQuota(ctx context.Context, received time.Time, c *fsmpb.Command) (Reply[*fsmpb.Outcome], error) {
	if err := n.quotas.checkQuota(c); err != nil {
		return Reply[*fsmpb.Outcome]{}, err
	}
	return n.proposer.propose(ctx, received, c)
}

// renewCall holds the renewals that need a log entry.
type renewCall struct {
	renewals []*fsmpb.Renewal
	leftMS   uint64 // of the lease among them that ends first
}

// RenewOptions are the optional arguments of RenewWith.
type RenewOptions struct {
	// Queued is called if the renewals begin to wait for a log entry: from then on they are no work.
	Queued func()
	// CanWait lets the renewals wait some tens of milliseconds, to share their log entry with others.
	CanWait bool
}

// minLeftToWaitMS is how much time each lease of a call must have left for CanWait to count.
const minLeftToWaitMS = 1000

// Renew extends leases, and returns one outcome for each renewal, in the same order.
//
// Only renewals whose token holds its lease enter the log, so that nobody can fill the log with dead tokens. The
// others are refused from the local state. If all renewals of a call can be refused in that way, even a follower
// answers it.
func (n *Node) Renew(ctx context.Context, renewals []*fsmpb.Renewal, options RenewOptions) (Reply[[]*fsmpb.Outcome], error) {
	var none Reply[[]*fsmpb.Outcome]
	if n.life.closing.Load() {
		return none, ErrShuttingDown
	}
	if why := n.life.replaced.Load(); why != nil {
		return none, why
	}
	answer := Reply[[]*fsmpb.Outcome]{Outcome: make([]*fsmpb.Outcome, len(renewals))}
	call := &renewCall{}
	hasNewerToken := false
	// The first pass reads the local state, which may be outdated, so stateIsCurrent is false. hasNewerToken says
	// whether a token is above the state's index.
	n.machine.View(func(s *fsm.State) { hasNewerToken = call.refuseDead(s, renewals, &answer, false) })
	if len(call.renewals) == 0 {
		return answer, nil
	}
	if err := n.proposer.mayPropose(batch.RenewalsOf(call.renewals)); err != nil {
		return none, err
	}
	if hasNewerToken {
		// A newer leader may have issued that token. If a linearizable read (stale is false) confirms that this node
		// still leads, the token was never issued. So the second pass, with stateIsCurrent true, refuses it.
		if _, err := n.Read(ctx, false, func(s *fsm.State) { call.refuseDead(s, renewals, &answer, true) }); err != nil {
			return none, err
		}
	}
	if len(call.renewals) == 0 {
		return answer, nil
	}
	if !n.waits.Renewing(call.renewals) {
		return none, fmt.Errorf("%w: a lease is being cancelled, because its acquire was abandoned", ErrOverloaded)
	}
	if options.Queued != nil {
		options.Queued()
	}
	urgency := batch.Urgency{Rank: call.leftMS, CanWait: options.CanWait && call.leftMS >= minLeftToWaitMS}
	reply, err := n.proposer.proposeShared(ctx, time.Now(), n.renewals, urgency, batch.RenewalsOf(call.renewals))
	if err != nil {
		return none, err
	}
	answer.Index = reply.Index
	outcomes := reply.Outcome.Renewals
	for i, o := range answer.Outcome {
		if o == nil {
			answer.Outcome[i], outcomes = outcomes[0], outcomes[1:]
		}
	}
	return answer, nil
}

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
