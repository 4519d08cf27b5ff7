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

// Acquire proposes an acquisition. If it is queued, Acquire waits until it is granted, refused or
// cancelled, or ctx ends. received is when the request came in. If ctx ends before the answer, the
// place in the queue or the lease is cancelled after the waiter grace, unless the request was
// repeated.
func (n *Node) Acquire(ctx context.Context, received time.Time, c *fsmpb.Acquire) (Reply[*fsmpb.Outcome], error) {
	return n.AcquireWith(ctx, received, c, AcquireOptions{})
}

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

// AcquireWith is Acquire with options.
func (n *Node) AcquireWith(ctx context.Context, received time.Time, c *fsmpb.Acquire, o AcquireOptions) (Reply[*fsmpb.Outcome], error) {
	o = o.withContextOptions(ctx)
	command := &fsmpb.Command{Op: &fsmpb.Command_Acquire{Acquire: c}}
	if c.Request == nil {
		return n.mutate(ctx, received, command)
	}
	w, ended := n.waits.Attach(c)
	reply, err := n.mutate(ctx, received, command)
	var attempt uint64
	if err == nil {
		attempt = reply.Outcome.Attempt
	}
	if err == nil && reply.Outcome.Code == fsmpb.Code_CODE_QUEUED {
		if o.Queued != nil {
			o.Queued()
		}
		reply, err = n.awaitGrant(ctx, ended, w, reply.Index, received)
	}
	if o.Disconnected != nil && howLeft(ctx, reply.Outcome, err) == waits.Answered && o.Disconnected() {
		reply, err = Reply[*fsmpb.Outcome]{}, fmt.Errorf("%w: the client has disconnected", ErrOutcomeUnknown)
	}
	how := howLeft(ctx, reply.Outcome, err)
	if how == waits.Answered && o.Forwarded {
		how = waits.PassedOn
	}
	if n.waits.Detach(w, how) {
		reply.Claim = attempt
	}
	if how == waits.Unanswered && err == nil {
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

func howLeft(ctx context.Context, o *fsmpb.Outcome, err error) waits.Leaving {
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

// awaitGrant waits for the entry that decides a request in the queue. queued is the index of the
// entry that put the request there, or found it there. Earlier decisions don't count: the answer
// must rest on this attempt or a later one, so that no Cancel of an earlier attempt can undo it.
func (n *Node) awaitGrant(ctx context.Context, ended <-chan struct{}, w *waits.Wait, queued uint64, received time.Time) (Reply[*fsmpb.Outcome], error) {
	var none Reply[*fsmpb.Outcome]
	for {
		d, changed := n.waits.DecisionAfter(w, queued)
		if d != nil {
			return Reply[*fsmpb.Outcome]{Outcome: d.Outcome, Index: d.Index, Waited: max(0, d.Stamped.Sub(received))}, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return none, fmt.Errorf("%w: %w", ErrOutcomeUnknown, context.Cause(ctx))
		case <-ended:
			return none, fmt.Errorf("%w: this node leads no longer; the place in the queue is kept", ErrOutcomeUnknown)
		case <-n.life.closed.Done():
			return none, fmt.Errorf("%w: the node is going down; the place in the queue is kept", ErrOutcomeUnknown)
		}
	}
}

// Cancel proposes the end of a wait, or of a grant that nobody picked up.
func (n *Node) Cancel(ctx context.Context, received time.Time, c *fsmpb.Cancel) (Reply[*fsmpb.Outcome], error) {
	if isWithdrawing(ctx) {
		return n.Withdraw(ctx, c)
	}
	return n.mutate(ctx, received, &fsmpb.Command{Op: &fsmpb.Command_Cancel{Cancel: c}})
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
	var awaited bool
	n.machine.View(func(s *fsm.State) {
		if !n.quotas.canRemember(s, c) {
			c.Request = nil // a token is released once, however often it is asked for
		}
		awaited = s.QueueLength(c.Name) > 0
	})
	c.Forced = c.Forced && n.proposer.allUnderstand(fsm.SinceForcedRelease)
	command := &fsmpb.Command{Op: &fsmpb.Command_Release{Release: c}}
	if awaited || !n.proposer.allUnderstand(fsm.SinceSharedReleases) {
		return n.proposer.propose(ctx, received, command)
	}
	if err := n.proposer.mayPropose(command); err != nil {
		return Reply[*fsmpb.Outcome]{}, err
	}
	return n.proposer.proposeShared(ctx, received, n.releases, batch.Urgency{}, command)
}

func (n *Node) mutate(ctx context.Context, received time.Time, c *fsmpb.Command) (Reply[*fsmpb.Outcome], error) {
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

// Renew extends leases; each is answered by itself, in the order given. Only tokens that
// hold their lease get into the log, so that nobody can fill it with others. A node that doesn't
// lead answers, too, if all that is asked is refused for good.
func (n *Node) Renew(ctx context.Context, rs []*fsmpb.Renewal) (Reply[[]*fsmpb.Outcome], error) {
	return n.RenewWith(ctx, rs, RenewOptions{})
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

// RenewWith is Renew with options.
func (n *Node) RenewWith(ctx context.Context, rs []*fsmpb.Renewal, options RenewOptions) (Reply[[]*fsmpb.Outcome], error) {
	var none Reply[[]*fsmpb.Outcome]
	if n.life.closing.Load() {
		return none, ErrShuttingDown
	}
	if why := n.life.replaced.Load(); why != nil {
		return none, why
	}
	answer := Reply[[]*fsmpb.Outcome]{Outcome: make([]*fsmpb.Outcome, len(rs))}
	call := &renewCall{}
	later := false // a token is above this node's index: a newer leader may have issued it
	n.machine.View(func(s *fsm.State) { later = call.sift(s, rs, &answer, false) })
	if len(call.renewals) == 0 {
		return answer, nil
	}
	if err := n.proposer.mayPropose(batch.RenewalsOf(call.renewals)); err != nil {
		return none, err
	}
	if later {
		// Nobody has such a token if this node still leads.
		if _, err := n.Read(ctx, false, func(s *fsm.State) { call.sift(s, rs, &answer, true) }); err != nil {
			return none, err
		}
	}
	if len(call.renewals) == 0 {
		return answer, nil
	}
	if !n.waits.Renewing(call.renewals) {
		return none, fmt.Errorf("%w: a lease is being cancelled, because its acquire was abandoned", ErrOverloaded)
	}
	if queued := orContextQueued(ctx, options.Queued); queued != nil {
		queued()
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

// sift answers the renewals whose tokens hold nothing and never will again, and leaves the
// others in the call. It says whether there is a token above the state's index, which is
// refused only if the state is current.
func (c *renewCall) sift(s *fsm.State, rs []*fsmpb.Renewal, answer *Reply[[]*fsmpb.Outcome], current bool) (later bool) {
	c.renewals, c.leftMS, answer.Index = nil, math.MaxUint64, s.Index()
	for i, r := range rs {
		left := s.TimeLeftMS(r.GetName(), r.GetToken())
		unknown := r.GetToken() > s.Index()
		later = later || unknown
		answer.Outcome[i] = nil
		if left == 0 && (current || !unknown) {
			answer.Outcome[i] = s.Lost(r.GetName(), r.GetToken())
			continue
		}
		c.renewals, c.leftMS = append(c.renewals, r), min(c.leftMS, left)
	}
	return later
}
