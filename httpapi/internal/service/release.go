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

// A Release gives a lease back.
type Release struct {
	Attempt
	Name string
	wire.ReleaseRequest
	Body   []byte // the document as it came, for the digest
	Forced bool   // the caller doesn't claim to be the holder
}

// Release ends the lease of a token. An admin can release somebody else's, in that one's name.
func (s *Service) Release(ctx context.Context, c *Caller, q Release) (r Result[*wire.Released], err error) {
	if err := cmp.Or(s.limits.CheckName("name", q.Name), c.MayRelease(q.Name), checkToken("token", q.Token)); err != nil {
		return r, err
	}
	key, err := s.KeyAtLeader(q.Attempt, 0)
	if err != nil {
		return r, err
	}
	command := &fsmpb.Release{Name: q.Name, Principal: c.Principal, Token: q.Token, Request: releaseDigest(q.Name).Body(q.Body).Request(key)}
	if c.isAdmin() {
		if err := s.takeOwner(ctx, command); err != nil {
			return r, err
		}
	}
	command.Forced = q.Forced || command.Principal != c.Principal
	reply, err := s.node.Release(ctx, q.Received, command)
	r.Meta, r.Value = Meta{Index: reply.Index, Key: key.text}, &wire.Released{Released: reply.Outcome.GetReleased()}
	if err == nil && !r.Value.Released {
		if ms := s.blockedMS(ctx, q.Name); ms > 0 {
			r.Value.Detail = blockedDetail(q.Name, ms)
		}
	}
	return r, asked{c, q.Name, key}.verdict(reply, err)
}

func releaseDigest(name string) Digest { return NewDigest("POST /v1/leases/" + name + "/release") }

// ReleasedUnder says whether a release by the caller is remembered under a key.
func ReleasedUnder(s *fsm.State, c *Caller, name string, key Key) bool {
	return s.Remembers(c.Principal, releaseDigest(name).Request(key))
}

// principalsPerKey bounds the search for the first attempt of an admin's release.
const principalsPerKey = 100

// takeOwner makes an admin's release that of the token's principal.
func (s *Service) takeOwner(ctx context.Context, c *fsmpb.Release) error {
	principal := c.Principal
	_, err := s.Read(ctx, Attempt{AtLeader: true}, false, func(s *fsm.State) { principal = releasingPrincipal(s, c) })
	c.Principal = principal
	return err
}

// releasingPrincipal is in whose name an admin releases. The outcome is remembered under that name,
// so a retry needs the same one, although the token has no holder by then (P11).
func releasingPrincipal(s *fsm.State, c *fsmpb.Release) string {
	h := holderOfToken(s, c.Name, c.Token)
	if s.Remembers(c.Principal, c.Request) || h != nil && h.Principal == c.Principal {
		return c.Principal
	}
	var reusedBy []string
	for _, principal := range s.RememberedFor(c.Request, principalsPerKey) {
		switch first := s.Decided(principal, c.Request); {
		case first.GetToken() == c.Token:
			return principal
		case first.GetCode() == fsmpb.Code_CODE_KEY_REUSED:
			reusedBy = append(reusedBy, principal)
		}
	}
	switch {
	case len(reusedBy) > 0:
		return reusedBy[0] // which gets key_reused
	case h != nil:
		return h.Principal
	}
	return c.Principal
}

// holderOfToken also finds a holder whose time is over, since that can still write; nil: there is none.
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

// A Cancel names an acquire by its Idempotency-Key, or a waiter by its ticket. It needs no key of
// its own, since twice comes to the same.
type Cancel struct {
	Attempt
	Name string
	document.Cancel
}

// Cancel ends a wait. By the key, it also releases what was granted.
func (s *Service) Cancel(ctx context.Context, c *Caller, q Cancel) (r Result[*wire.Cancelled], err error) {
	if err := cmp.Or(s.limits.CheckName("name", q.Name), c.MayRelease(q.Name)); err != nil {
		return r, err
	}
	switch {
	case q.Cancel.Attempt != nil && (q.Ticket != nil || *q.Cancel.Attempt == 0):
		return r, problem.Invalid("attempt", "must be 1 or more, and goes with the Idempotency-Key, not with a ticket")
	case q.Ticket != nil:
		return s.cancelTicket(ctx, c, q)
	case q.Key.text == "":
		return r, problem.Invalid(wire.HeaderIdempotencyKey, "is required: that of the acquire to cancel; or give the ticket of a waiter")
	case !q.AtLeader:
		return r, &NotLeaderError{}
	}
	reply, err := s.node.Cancel(ctx, q.Received, &fsmpb.Cancel{Name: q.Name, Principal: c.Principal, Attempt: orZero(q.Cancel.Attempt), Request: acquireDigest(q.Name).Request(q.Key)})
	r.Index, r.Value = reply.Index, &wire.Cancelled{Cancelled: reply.Outcome.GetCancelled()}
	return r, asked{c, q.Name, q.Key}.verdict(reply, err)
}

// cancelTicket takes somebody out of the queue by repeating the acquire without any time to wait.
// So a lease that was granted in the meantime stays, which a Cancel would end.
func (s *Service) cancelTicket(ctx context.Context, c *Caller, q Cancel) (r Result[*wire.Cancelled], err error) {
	if err := within("ticket", *q.Ticket, 1, wire.MaxNumber); err != nil {
		return r, err
	}
	var w *fsm.Waiter
	r.Value = &wire.Cancelled{}
	if _, err := s.Read(ctx, q.Attempt, false, func(s *fsm.State) { w, _ = s.Waiter(q.Name, *q.Ticket) }); err != nil || w == nil {
		return r, err
	}
	if w.Acquire.Principal != c.Principal && !c.unrestricted() && !c.isAdmin() {
		return r, c.Deny("the place in the queue belongs to another principal")
	}
	again := proto.CloneOf(w.Acquire)
	again.WaitMs = 0
	reply, err := s.leaseNode().AcquireWith(ctx, q.Received, again, cluster.AcquireOptions{Forwarded: true}) // the lease isn't for us to take
	r.Index, r.Value.Cancelled = reply.Index, reply.Outcome.GetCode() == fsmpb.Code_CODE_LEASE_HELD
	return r, err
}
