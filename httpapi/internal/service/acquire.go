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

// This file serves acquires. In it, a Caller is the sender of a request, with its permissions. An Attempt holds a
// request's arrival time and idempotency key. A Result is an operation's value together with its Meta: the parts of the
// answer that are not in the JSON body, such as the log index.

// An Acquire is a request for the lease Name.
type Acquire struct {
	Attempt
	Name string
	wire.AcquireRequest
	Options cluster.AcquireOptions // says whether the request was forwarded, and has callbacks for its wait
}

// AcquireDefaults returns the values of the fields that the JSON body of an acquire may leave out.
func (l *Limits) AcquireDefaults() wire.AcquireRequest {
	return wire.AcquireRequest{TTLMS: l.DefaultTTLMS, Slots: 1, Take: 1}
}

// Acquire asks the cluster for a lease. It returns when the lease is granted or refused, or ctx is done.
func (s *Service) Acquire(ctx context.Context, c *Caller, req Acquire) (r Result[*wire.Acquired], err error) {
	if err := s.checkNameAndPermission(c, access.Acquire, "name", req.Name); err != nil {
		return r, err
	}
	command, key, err := s.acquireCommand(c, &req)
	if err != nil {
		// This node is a follower. Tell the code that forwards the request for which lease it may wait.
		if follower, ok := errors.AsType[*NotLeaderError](err); ok && req.WaitMS > 0 {
			follower.AwaitedLease = req.Name
		}
		return r, err
	}
	reply, err := s.acquireWhileAllowed(ctx, c, req.Received, command, req.Options)
	r.Meta = Meta{Index: reply.Index, Key: key.text, Claim: reply.Claim}
	if err := (requestInfo{c, req.Name, key}).errorOf(reply, err); err != nil {
		return r, s.explainBlock(ctx, req.Name, err)
	}
	s.warnIfAmbiguous(c, req.Name)
	o := reply.Outcome
	r.Value = &wire.Acquired{
		Name: o.Name, Holder: o.Holder, Token: o.Token, TTLMS: o.TtlMs, ExpiresInMS: o.ExpiresInMs, WaitedMS: document.Milliseconds(reply.Waited),
		// Metadata is taken from the request. That is also right for a retry, because the request digest includes it.
		PreviousToken: o.PreviousToken, OldestToken: o.OldestToken, Slots: o.Slots, Take: o.Take, Metadata: req.Metadata,
	}
	return r, nil
}

// acquireWhileAllowed proposes an acquire. If the caller's permission or credentials are revoked while it waits, its
// waiter is withdrawn from the queue immediately. A caller that is revoked before the answer gets no lease, but it
// keeps a lease that an earlier attempt has delivered (P7).
func (s *Service) acquireWhileAllowed(ctx context.Context, c *Caller, received time.Time, command *fsmpb.Acquire, options cluster.AcquireOptions) (cluster.Reply[*fsmpb.Outcome], error) {
	if !c.revocable() { // no permissions and no client certificate, so nothing can be revoked
		return s.node.Acquire(ctx, received, command, options)
	}
	wait := c.Waiting(ctx, command.Name)
	// Wrap the callbacks: watch for a revocation once the request is queued, and check once more just before the grant
	// is delivered.
	watched := options
	watched.Queued = func() {
		if options.Queued != nil {
			options.Queued()
		}
		wait.Begin()
	}
	// The node delivers no grant to a disconnected client, so report a revoked caller as disconnected.
	watched.Disconnected = func() bool { return wait.revoked() || options.Disconnected != nil && options.Disconnected() }
	reply, err := s.node.Acquire(wait.Context, received, command, watched)
	wait.End()
	if err != nil {
		// Refusal is not nil if the caller was revoked. It promises that the caller has neither a place in the queue
		// nor the lease, so return it only if the withdrawal succeeds.
		if refusal := wait.Refusal(); refusal != nil && s.withdraw(ctx, command) {
			return reply, refusal
		}
		err = wait.Explain(err)
	}
	return reply, err
}

// withdrawTimeout bounds the withdrawal of a waiter. If the withdrawal times out, the leader still cancels the waiter
// when the waiter grace has passed.
const withdrawTimeout = 1500 * time.Millisecond

// withdraw cancels an acquire whose attempt has returned, even if ctx is done, and reports whether that succeeded. If
// not, the acquire may still have its place in the queue, or the lease.
func (s *Service) withdraw(ctx context.Context, command *fsmpb.Acquire) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), withdrawTimeout)
	defer cancel()
	reply, err := s.node.Withdraw(ctx, &fsmpb.Cancel{Name: command.Name, Principal: command.Principal, Request: command.Request})
	return err == nil && reply.Outcome.GetCancelled()
}

// acquireCommand validates an acquire, and returns the command to propose and the request's idempotency key. On a
// follower, it returns a *NotLeaderError.
func (s *Service) acquireCommand(c *Caller, req *Acquire) (*fsmpb.Acquire, IdempotencyKey, error) {
	if err := s.limits.CheckAcquire(&req.AcquireRequest); err != nil {
		return nil, IdempotencyKey{}, err
	}
	key, err := s.KeyAtLeader(req.Attempt, time.Duration(req.WaitMS)*time.Millisecond)
	if err != nil {
		return nil, key, err
	}
	command := &fsmpb.Acquire{Holder: req.Holder, TtlMs: req.TTLMS, GraceMs: req.GraceMS, Slots: req.Slots, Take: req.Take}
	for name, value := range req.Metadata {
		command.Metadata = append(command.Metadata, &fsmpb.Pair{Key: name, Value: value})
	}
	slices.SortFunc(command.Metadata, func(a, b *fsmpb.Pair) int { return cmp.Compare(a.Key, b.Key) })
	// The request digest covers the arguments, with their defaults filled in. WaitMs is set only afterwards, so a
	// retry may ask for a different wait.
	arguments, err := proto.Marshal(command)
	command.Name, command.Principal, command.WaitMs = req.Name, c.Principal, req.WaitMS
	command.Request = acquireDigest(req.Name).Body(arguments).Request(key)
	return command, key, err
}

// acquireDigest begins the request digest of an acquire, with its method and path. A cancel uses it too, to identify
// the acquire that it cancels.
func acquireDigest(name string) Digest { return NewDigest("POST /v1/leases/" + name + "/acquire") }

// CheckAcquire validates the JSON body of an acquire.
func (l *Limits) CheckAcquire(req *wire.AcquireRequest) error {
	// Take is how many of the lease's slots the acquire wants. If Slots itself is out of range, report that below
	// instead.
	if req.Slots >= 1 && req.Slots <= fsm.MaxSlots && req.Take > req.Slots {
		return problem.Invalid("take", "must not be more than the lease's slots, which are "+strconv.FormatUint(req.Slots, 10))
	}
	err := cmp.Or(
		l.CheckHolder("holder", req.Holder),
		checkRange("ttl_ms", req.TTLMS, l.MinTTLMS, l.MaxTTLMS),
		checkRange("wait_ms", req.WaitMS, 0, l.MaxWaitMS),
		checkRange("grace_ms", req.GraceMS, 0, l.MaxGraceMS),
		checkRange("slots", req.Slots, 1, fsm.MaxSlots),
		checkRange("take", req.Take, 1, fsm.MaxSlots),
	)
	size := 0
	for name, value := range req.Metadata {
		size += len(name) + len(value)
	}
	if err == nil && size > l.MetadataBytes {
		return problem.TooLarge("metadata", int64(size), int64(l.MetadataBytes))
	}
	return err
}

// Claim runs at the leader, for a node that has forwarded the acquire req and is about to deliver its grant. The leader
// cancels a grant that no client has received, but only the forwarding node can see whether the client is still
// connected. attempt is the number that the leader sent along with the grant (Meta.Claim).
func (s *Service) Claim(c *Caller, req Acquire, attempt uint64) error {
	if err := s.checkNameAndPermission(c, access.Acquire, "name", req.Name); err != nil {
		return err
	}
	command, _, err := s.acquireCommand(c, &req)
	if err != nil {
		return err
	}
	if !s.node.Claim(command, attempt) {
		return problem.New(wire.CodeOutcomeUnknown, "the lease is being cancelled, since nobody was there to be answered")
	}
	return nil
}

// Unclaim takes a claim back, because the client has disconnected or the claim has failed.
func (s *Service) Unclaim(c *Caller, req Acquire, attempt uint64) error {
	command, err := s.commandToUndo(c, &req)
	if err != nil {
		return err
	}
	s.node.Unclaim(command, attempt)
	return nil
}

// WithdrawWaiter withdraws the forwarded acquire req, because its client's access was revoked.
func (s *Service) WithdrawWaiter(ctx context.Context, c *Caller, req Acquire) error {
	command, err := s.commandToUndo(c, &req)
	if err != nil {
		return err
	}
	if !s.withdraw(ctx, command) {
		return problem.New(wire.CodeOutcomeUnknown, "the request may still have its place in the queue, or the lease")
	}
	return nil
}

// commandToUndo returns the command of an acquire that is to be unclaimed or withdrawn. A node needs no permission for
// that, because the principal's permission may just have been revoked.
func (s *Service) commandToUndo(c *Caller, req *Acquire) (*fsmpb.Acquire, error) {
	if !c.Node {
		if err := s.checkNameAndPermission(c, access.Acquire, "name", req.Name); err != nil {
			return nil, err
		}
	}
	command, _, err := s.acquireCommand(c, req)
	return command, err
}

// AcquiredUnder returns the remembered outcome of the caller's acquire with the given idempotency key, or nil if there
// is none.
func AcquiredUnder(s *fsm.State, c *Caller, name string, key IdempotencyKey) *fsmpb.Outcome {
	return s.Remembered(c.Principal, acquireDigest(name).Request(key))
}

// AcquiredByPrefix is like AcquiredUnder, for all idempotency keys that begin with prefix. It examines at most limit
// remembered requests.
func AcquiredByPrefix(s *fsm.State, c *Caller, name string, prefix IdempotencyKey, limit int) []*fsmpb.Outcome {
	return s.RememberedByPrefix(c.Principal, acquireDigest(name).Request(prefix), limit)
}

// Held returns the lease_held refusal that an acquire of an exclusive lease would get now. It returns nil if that
// can't be told from the state, but only by proposing the acquire.
func Held(s *fsm.State, c *Caller, name string) *problem.Error {
	if o := s.LeaseHeldOutcome(name); o != nil {
		p := requestInfo{caller: c, name: name}.refusal(o, notWaited)
		if ms := s.BlockedMS(name); ms > 0 {
			p.Detail = blockedDetail(name, ms)
		}
		return p
	}
	return nil
}
