package service

import (
	"cmp"
	"context"

	"google.golang.org/protobuf/proto"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// This file serves releases and cancels. Each request embeds an Attempt: its arrival time, its idempotency key, and
// whether it arrived at the leader. Caller.MayRelease permits those who may acquire the lease, and admins.
// requestInfo.errorOf returns a proposal's error or, if the state machine refused the command, that refusal.

// A Release is a request to release the lease Name.
type Release struct {
	Attempt
	Name string
	wire.ReleaseRequest
	Body   []byte // the JSON body as the client sent it, for the request digest
	Forced bool   // a forced release: the caller does not claim to be the holder
}

// Release releases the lease that a token holds. An admin may release another principal's lease. The command is then
// proposed in that principal's name.
func (s *Service) Release(ctx context.Context, c *Caller, req Release) (r Result[*wire.Released], err error) {
	if err := cmp.Or(s.limits.CheckName("name", req.Name), c.MayRelease(req.Name), checkToken("token", req.Token)); err != nil {
		return r, err
	}
	key, err := s.KeyAtLeader(req.Attempt, NoWait)
	if err != nil {
		return r, err
	}
	command := &fsmpb.Release{Name: req.Name, Principal: c.Principal, Token: req.Token, Request: releaseDigest(req.Name).Body(req.Body).Request(key)}
	if c.isAdmin() {
		if err := s.setReleasingPrincipal(ctx, command); err != nil {
			return r, err
		}
	}
	command.Forced = req.Forced || command.Principal != c.Principal // only changes how the history shows the release
	reply, err := s.node.Release(ctx, req.Received, command)
	r.Meta, r.Value = Meta{Index: reply.Index, Key: key.text}, &wire.Released{Released: reply.Outcome.GetReleased()}
	// If nothing was released and the name is blocked, say so, because the lease is not free.
	if err == nil && !r.Value.Released {
		if ms := s.blockedMS(ctx, req.Name); ms > 0 {
			r.Value.Detail = blockedDetail(req.Name, ms)
		}
	}
	return r, requestInfo{c, req.Name, key}.errorOf(reply, err)
}

// releaseDigest begins the request digest of a release, with its method and path.
func releaseDigest(name string) Digest { return NewDigest("POST /v1/leases/" + name + "/release") }

// ReleasedUnder reports whether the cluster remembers a release by the caller with the given idempotency key.
func ReleasedUnder(s *fsm.State, c *Caller, name string, key IdempotencyKey) bool {
	return s.Remembers(c.Principal, releaseDigest(name).Request(key))
}

// principalsPerKey bounds how many remembered requests with the same idempotency key releasingPrincipal examines.
const principalsPerKey = 100

// setReleasingPrincipal sets the principal of an admin's release command to the one that releasingPrincipal chooses.
func (s *Service) setReleasingPrincipal(ctx context.Context, command *fsmpb.Release) error {
	principal := command.Principal
	// The caller has already made sure that this node is the leader.
	_, err := s.Read(ctx, Attempt{AtLeader: true}, LinearizableRead, func(s *fsm.State) { principal = releasingPrincipal(s, command) })
	command.Principal = principal
	return err
}

// releasingPrincipal returns the principal in whose name an admin's release c is proposed. On entry, c.Principal is
// the admin.
//
// Normally the result is the principal that holds the token. The outcome is remembered under that principal, so a
// retry must use the same one (P11). By then the token has no holder, so the principal is found among the remembered
// requests with the same idempotency key.
func releasingPrincipal(s *fsm.State, c *fsmpb.Release) string {
	h := holderOfToken(s, c.Name, c.Token)
	// Stay with the admin if an earlier attempt is remembered under the admin's name, or if the admin holds the token.
	if s.Remembers(c.Principal, c.Request) || h != nil && h.Principal == c.Principal {
		return c.Principal
	}
	var reusedBy []string // principals under which a different request has used this idempotency key
	// Check each principal under which this idempotency key is remembered. first is the remembered outcome.
	for _, principal := range s.RememberedFor(c.Request, principalsPerKey) {
		switch first := s.Decided(principal, c.Request); {
		case first.GetToken() == c.Token: // an earlier attempt of this release
			return principal
		case first.GetCode() == fsmpb.Code_CODE_KEY_REUSED:
			reusedBy = append(reusedBy, principal)
		}
	}
	switch {
	case len(reusedBy) > 0:
		return reusedBy[0] // so that the state machine refuses the release with key_reused
	case h != nil:
		return h.Principal
	}
	return c.Principal
}

// holderOfToken returns the holder of the lease that has the given token, or nil if there is none. It also finds an
// expired holder whose token can still write.
func holderOfToken(s *fsm.State, name string, token uint64) *fsm.Holder {
	if h := s.LastHolder(name); h != nil && h.Token == token {
		return h
	}
	if l, ok := s.Lease(name); ok {
		for _, h := range l.Holders {
			if h.Token == token {
				return h
			}
		}
	}
	return nil
}

// A Cancel is a request to cancel an acquire. It identifies the acquire by that acquire's idempotency key, or by its
// waiter's ticket. A Cancel has no idempotency key of its own, because cancelling twice has the same effect as once.
type Cancel struct {
	Attempt
	Name string
	document.Cancel
}

// Cancel removes a waiter from the queue. A cancel by idempotency key also releases the lease, if that acquire has
// been granted. A cancel by ticket does not.
func (s *Service) Cancel(ctx context.Context, c *Caller, req Cancel) (r Result[*wire.Cancelled], err error) {
	if err := cmp.Or(s.limits.CheckName("name", req.Name), c.MayRelease(req.Name)); err != nil {
		return r, err
	}
	switch {
	// req.Cancel.Attempt is the body's optional field "attempt", and unrelated to req.Attempt. It means: cancel only if
	// the acquire has been received at most this many times.
	case req.Cancel.Attempt != nil && (req.Ticket != nil || *req.Cancel.Attempt == 0):
		return r, problem.Invalid("attempt", "must be 1 or more, and goes with the Idempotency-Key, not with a ticket")
	case req.Ticket != nil:
		return s.cancelTicket(ctx, c, req)
	case req.Key.text == "":
		return r, problem.Invalid(wire.HeaderIdempotencyKey, "is required: that of the acquire to cancel; or give the ticket of a waiter")
	case !req.AtLeader:
		return r, &NotLeaderError{} // the request is then forwarded to the leader
	}
	reply, err := s.node.Cancel(ctx, req.Received, &fsmpb.Cancel{Name: req.Name, Principal: c.Principal, Attempt: orZero(req.Cancel.Attempt), Request: acquireDigest(req.Name).Request(req.Key)})
	r.Index, r.Value = reply.Index, &wire.Cancelled{Cancelled: reply.Outcome.GetCancelled()}
	return r, requestInfo{c, req.Name, req.Key}.errorOf(reply, err)
}

// cancelTicket removes the waiter with the given ticket, by proposing its acquire again with a wait of zero. If the
// lease was granted to the waiter in the meantime, the waiter keeps it, whereas a Cancel command would release it.
func (s *Service) cancelTicket(ctx context.Context, c *Caller, req Cancel) (r Result[*wire.Cancelled], err error) {
	if err := checkRange("ticket", *req.Ticket, 1, wire.MaxNumber); err != nil {
		return r, err
	}
	var waiter *fsm.Waiter
	r.Value = &wire.Cancelled{}
	// If there is no such waiter, cancel nothing.
	if _, err := s.Read(ctx, req.Attempt, LinearizableRead, func(s *fsm.State) { waiter, _ = s.Waiter(req.Name, *req.Ticket) }); err != nil || waiter == nil {
		return r, err
	}
	// Only an admin, or a caller that needs no permissions, may cancel another principal's waiter.
	if waiter.Acquire.Principal != c.Principal && !c.unrestricted() && !c.isAdmin() {
		return r, c.Deny("the place in the queue belongs to another principal")
	}
	again := proto.CloneOf(waiter.Acquire)
	again.WaitMs = 0
	// This request does not come from the waiter's client. So mark it as Forwarded: a grant in its reply then does not
	// count as delivered.
	reply, err := s.node.Acquire(ctx, req.Received, again, cluster.AcquireOptions{Forwarded: true})
	// lease_held means that the wait has ended without a grant.
	r.Index, r.Value.Cancelled = reply.Index, reply.Outcome.GetCode() == fsmpb.Code_CODE_LEASE_HELD
	return r, err
}
