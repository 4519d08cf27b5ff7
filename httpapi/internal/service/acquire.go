package service

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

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
}

// AcquireDefaults is the document of an acquire that says nothing.
func (l *Limits) AcquireDefaults() wire.AcquireRequest {
	return wire.AcquireRequest{TTLMS: l.DefaultTTLMS, Slots: 1, Take: 1}
}

// Acquire returns when the lease is granted or refused, or ctx ends.
func (s *Service) Acquire(ctx context.Context, c *Caller, q Acquire) (r Result[*wire.Acquired], err error) {
	command, key, err := s.acquireCommand(c, &q)
	if err != nil {
		return r, err
	}
	reply, err := s.node.Acquire(ctx, q.Received, command)
	r.Meta = Meta{Index: reply.Index, Key: key.text, Claim: reply.Claim}
	if err := (asked{c, q.Name, key}).verdict(reply, err); err != nil {
		return r, s.explainBlock(ctx, q.Name, err)
	}
	if reply.Waited > 0 && command.Request != nil { // without one it was in no queue, and can't be cancelled
		if err := s.stillMayHave(ctx, c, command); err != nil {
			return r, err
		}
	}
	s.reviewName(c, q.Name)
	o := reply.Outcome
	r.Value = &wire.Acquired{
		Name: o.Name, Holder: o.Holder, Token: o.Token, TTLMS: o.TtlMs, ExpiresInMS: o.ExpiresInMs, WaitedMS: document.Milliseconds(reply.Waited),
		PreviousToken: o.PreviousToken, OldestToken: o.OldestToken, Slots: o.Slots, Take: o.Take, Metadata: q.Metadata, // a repetition has the same, since its digest has
	}
	return r, nil
}

func (s *Service) acquireCommand(c *Caller, q *Acquire) (*fsmpb.Acquire, Key, error) {
	if err := cmp.Or(s.allow(c, access.Acquire, "name", q.Name), s.limits.CheckAcquire(&q.AcquireRequest)); err != nil {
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
		return problem.TooLarge("metadata", l.MetadataBytes)
	}
	return err
}

// giveBackBound is how long it may take to cancel a grant that the caller must not have.
const giveBackBound = 2 * time.Second

// stillMayHave looks at the permissions again when a lease was waited for. If they were taken
// away, the lease is given back.
func (s *Service) stillMayHave(ctx context.Context, c *Caller, a *fsmpb.Acquire) error {
	err := c.May(access.Acquire, a.Name)
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), giveBackBound)
		defer cancel()
		_, _ = s.node.Cancel(ctx, time.Now(), &fsmpb.Cancel{Name: a.Name, Principal: a.Principal, Request: a.Request}) // or it expires
	}
	return err
}

// Claim is for the node that has forwarded an acquire, and got Meta.Claim. With keep, it is about
// to answer its client; otherwise it has lost it.
func (s *Service) Claim(c *Caller, q Acquire, attempt uint64, keep bool) error {
	command, _, err := s.acquireCommand(c, &q)
	switch {
	case err != nil:
	case !keep:
		s.node.Unclaim(command, attempt)
	case !s.node.Claim(command, attempt):
		return problem.New(wire.CodeOutcomeUnknown, "the lease is being cancelled, since nobody was there to be answered")
	}
	return err
}
