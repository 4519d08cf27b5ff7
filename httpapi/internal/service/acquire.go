package service

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// An Acquire asks for a lease.
type Acquire struct {
	Attempt
	Name string
	wire.AcquireRequest
	Options cluster.AcquireOptions
}

// AcquireDefaults is the document of an acquire that says nothing.
func (l *Limits) AcquireDefaults() wire.AcquireRequest {
	return wire.AcquireRequest{TTLMS: l.DefaultTTLMS, Slots: 1, Take: 1}
}

// Acquire returns when the lease is granted or refused, or ctx ends.
func (s *Service) Acquire(ctx context.Context, c *Caller, q Acquire) (r Result[*wire.Acquired], err error) {
	if err := s.allow(c, access.Acquire, "name", q.Name); err != nil {
		return r, err
	}
	command, key, err := s.acquireCommand(c, &q)
	if err != nil {
		if follower, ok := errors.AsType[*NotLeaderError](err); ok && q.WaitMS > 0 {
			follower.Waits = q.Name
		}
		return r, err
	}
	reply, err := s.acquireWhileAllowed(ctx, c, q.Received, command, q.Options)
	r.Meta = Meta{Index: reply.Index, Key: key.text, Claim: reply.Claim}
	if err := (asked{c, q.Name, key}).verdict(reply, err); err != nil {
		return r, s.explainBlock(ctx, q.Name, err)
	}
	s.reviewName(c, q.Name)
	o := reply.Outcome
	r.Value = &wire.Acquired{
		Name: o.Name, Holder: o.Holder, Token: o.Token, TTLMS: o.TtlMs, ExpiresInMS: o.ExpiresInMs, WaitedMS: document.Milliseconds(reply.Waited),
		PreviousToken: o.PreviousToken, OldestToken: o.OldestToken, Slots: o.Slots, Take: o.Take, Metadata: q.Metadata, // a repetition has the same, since its digest has
	}
	return r, nil
}

// acquireWhileAllowed takes a waiter out of the queue as soon as it is revoked. A caller that is
// revoked before the answer gets no lease, but keeps one that an earlier attempt has delivered (P7).
func (s *Service) acquireWhileAllowed(ctx context.Context, c *Caller, received time.Time, a *fsmpb.Acquire, o cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], error) {
	if !c.revocable() {
		return s.leaseNode().AcquireWith(ctx, received, a, o)
	}
	wait := c.Waiting(ctx, a.Name)
	watched := o
	watched.Queued = func() {
		if o.Queued != nil {
			o.Queued()
		}
		wait.Begin()
	}
	watched.Disconnected = func() bool { return wait.over() || o.Disconnected != nil && o.Disconnected() }
	reply, err := s.leaseNode().AcquireWith(wait.Context, received, a, watched)
	wait.End()
	if err != nil {
		if refusal := wait.Refusal(); refusal != nil && s.withdraw(ctx, a) {
			return reply, refusal
		}
		err = wait.Explain(err)
	}
	return reply, err
}

// withdrawBound is how long it may take to withdraw a waiter. Beyond that, the waiter grace does it.
const withdrawBound = 1500 * time.Millisecond

// withdraw ends a wait whose attempt has ended. False: it may still have its place, or the lease.
func (s *Service) withdraw(ctx context.Context, a *fsmpb.Acquire) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawBound)
	defer cancel()
	reply, err := s.leaseNode().Withdraw(ctx, &fsmpb.Cancel{Name: a.Name, Principal: a.Principal, Request: a.Request})
	return err == nil && reply.Outcome.GetCancelled()
}

func (s *Service) acquireCommand(c *Caller, q *Acquire) (*fsmpb.Acquire, Key, error) {
	if err := s.limits.CheckAcquire(&q.AcquireRequest); err != nil {
		return nil, Key{}, err
	}
	key, err := s.KeyAtLeader(q.Attempt, time.Duration(q.WaitMS)*time.Millisecond)
	if err != nil {
		return nil, key, err
	}
	command := &fsmpb.Acquire{Holder: q.Holder, TtlMs: q.TTLMS, GraceMs: q.GraceMS, Slots: q.Slots, Take: q.Take}
	for name, value := range q.Metadata {
		command.Metadata = append(command.Metadata, &fsmpb.Pair{Key: name, Value: value})
	}
	slices.SortFunc(command.Metadata, func(a, b *fsmpb.Pair) int { return cmp.Compare(a.Key, b.Key) })
	// The digest has what was asked for, with defaults filled in. How long the request is ready to
	// wait is not part of it, and so may differ between repetitions.
	asked, err := proto.Marshal(command)
	command.Name, command.Principal, command.WaitMs = q.Name, c.Principal, q.WaitMS
	command.Request = acquireDigest(q.Name).Body(asked).Request(key)
	return command, key, err
}

// acquireDigest has the scope of an acquire's Idempotency-Key, which a cancel names too.
func acquireDigest(name string) Digest { return NewDigest("POST /v1/leases/" + name + "/acquire") }

// CheckAcquire says what is wrong with the document of an acquire.
func (l *Limits) CheckAcquire(q *wire.AcquireRequest) error {
	if q.Slots >= 1 && q.Slots <= fsm.MaxSlots && q.Take > q.Slots {
		return problem.Invalid("take", "must not be more than the lease's slots, which are "+strconv.FormatUint(q.Slots, 10))
	}
	err := cmp.Or(
		l.CheckHolder("holder", q.Holder),
		within("ttl_ms", q.TTLMS, l.MinTTLMS, l.MaxTTLMS),
		within("wait_ms", q.WaitMS, 0, l.MaxWaitMS),
		within("grace_ms", q.GraceMS, 0, l.MaxGraceMS),
		within("slots", q.Slots, 1, fsm.MaxSlots),
		within("take", q.Take, 1, fsm.MaxSlots),
	)
	size := 0
	for name, value := range q.Metadata {
		size += len(name) + len(value)
	}
	if err == nil && size > l.MetadataBytes {
		return problem.TooLarge("metadata", int64(size), int64(l.MetadataBytes))
	}
	return err
}

// Claim is for the node that has forwarded an acquire, and got Meta.Claim. With keep, it is about
// to answer its client; otherwise it has lost it. Attempt 0 without keep withdraws a revoked waiter.
func (s *Service) Claim(ctx context.Context, c *Caller, q Acquire, attempt uint64, keep bool) error {
	if keep || !c.Node {
		if err := s.allow(c, access.Acquire, "name", q.Name); err != nil {
			return err
		}
	}
	command, _, err := s.acquireCommand(c, &q)
	switch {
	case err != nil:
	case !keep && attempt == 0:
		if !s.withdraw(ctx, command) {
			return problem.New(wire.CodeOutcomeUnknown, "the request may still have its place in the queue, or the lease")
		}
	case !keep:
		s.node.Unclaim(command, attempt)
	case !s.node.Claim(command, attempt):
		return problem.New(wire.CodeOutcomeUnknown, "the lease is being cancelled, since nobody was there to be answered")
	}
	return err
}

// AcquiredUnder is the remembered outcome of the caller's acquire under a key; nil: there is none.
func AcquiredUnder(s *fsm.State, c *Caller, name string, key Key) *fsmpb.Outcome {
	return s.Remembered(c.Principal, acquireDigest(name).Request(key))
}

// AcquiredByPrefix is AcquiredUnder for up to limit keys that begin alike.
func AcquiredByPrefix(s *fsm.State, c *Caller, name string, prefix Key, limit int) []*fsmpb.Outcome {
	return s.RememberedByPrefix(c.Principal, acquireDigest(name).Request(prefix), limit)
}

// Held is the refusal that an acquire of an exclusive lease would get now; nil: only an acquire can tell.
func Held(s *fsm.State, c *Caller, name string) *problem.Error {
	if o := s.Taken(name); o != nil {
		p := asked{caller: c, name: name}.refusal(o, 0)
		if ms := s.BlockedMS(name); ms > 0 {
			p.Detail = blockedDetail(name, ms)
		}
		return p
	}
	return nil
}
