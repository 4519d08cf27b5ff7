package service

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"math"
	"strconv"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// This file serves renewals. Each request embeds an Attempt, which says whether it arrived at the leader, and its
// decoded JSON body (package document). In the body, a TTL of nil means that none was given. Options say whether the
// renewal may wait briefly to share a log entry with others.

// A Renew is a request to renew the lease Name. A renewal never shortens a lease, so it can safely be repeated, and
// the cluster does not remember it.
type Renew struct {
	Attempt
	Name string
	document.Renew
	Options cluster.RenewOptions
}

// Renew renews one lease.
func (s *Service) Renew(ctx context.Context, c *Caller, req Renew) (r Result[*wire.Renewed], err error) {
	if err := cmp.Or(s.limits.CheckName("name", req.Name), s.limits.checkRenewal(req.Token, req.TTLMS)); err != nil {
		return r, err
	}
	reply, err := s.renew(ctx, c, req.Attempt, req.Name, []*fsmpb.Renewal{{Name: req.Name, Token: req.Token, TtlMs: orZero(req.TTLMS)}}, req.Options)
	if err != nil {
		return r, err
	}
	o := reply.Outcome[0]
	r.Index, r.Value = reply.Index, &wire.Renewed{Name: o.Name, Token: o.Token, TTLMS: o.TtlMs, ExpiresInMS: o.ExpiresInMs}
	return r, requestInfo{c, req.Name, req.Key}.errorOf(cluster.Reply[*fsmpb.Outcome]{Outcome: o}, nil)
}

// RenewMany is a request to renew a batch of leases.
type RenewMany struct {
	Attempt
	document.RenewMany
	Options cluster.RenewOptions
}

// RenewMany renews a batch of leases. Each renewal succeeds or fails separately, and has its own result.
func (s *Service) RenewMany(ctx context.Context, c *Caller, req RenewMany) (r Result[*wire.RenewedMany], err error) {
	if len(req.Leases) > s.limits.BatchRenewals {
		return r, problem.TooMany("leases", len(req.Leases), s.limits.BatchRenewals)
	}
	if len(req.Leases) == 0 {
		return r, problem.Invalid("leases", "must have 1 to "+strconv.Itoa(s.limits.BatchRenewals)+" elements")
	}
	// The renewals point into one slice, so that they are allocated together.
	backing, renewals := make([]fsmpb.Renewal, len(req.Leases)), make([]*fsmpb.Renewal, len(req.Leases))
	for i, l := range req.Leases {
		if err := cmp.Or(s.limits.CheckName("name", l.Name), s.limits.checkRenewal(l.Token, l.TTLMS)); err != nil {
			return r, problem.InElement("leases", i, err)
		}
		renewals[i] = &backing[i]
		renewals[i].Name, renewals[i].Token, renewals[i].TtlMs = l.Name, l.Token, orZero(l.TTLMS)
	}
	const noSingleName = ""
	reply, err := s.renew(ctx, c, req.Attempt, noSingleName, renewals, req.Options)
	if err != nil {
		return r, err
	}
	results := make([]wire.RenewResult, len(renewals))
	for i, o := range reply.Outcome {
		results[i] = wire.RenewResult{Name: renewals[i].Name, Token: renewals[i].Token, Code: codeOf(o.Code), Reason: ReasonOf(o.Reason)}
		if results[i].Code == "" { // this renewal succeeded
			results[i].ExpiresInMS = o.ExpiresInMs
		}
	}
	r.Index, r.Value = reply.Index, &wire.RenewedMany{Results: results}
	return r, nil
}

// renew checks the caller's permission, and passes the renewals to this node. It does so even on a follower, because
// any node can refuse a token that no longer holds its lease. If a follower can't refuse them all, renew returns a
// *NotLeaderError, and the request is forwarded. name is the lease of a single renewal, or "" for a batch.
func (s *Service) renew(ctx context.Context, c *Caller, a Attempt, name string, renewals []*fsmpb.Renewal, options cluster.RenewOptions) (reply cluster.Reply[[]*fsmpb.Outcome], err error) {
	for _, r := range renewals {
		if err := c.May(access.Acquire, r.Name); err != nil {
			return reply, err
		}
		r.Principal = c.Principal
	}
	reply, err = s.node.Renew(ctx, renewals, options)
	switch {
	case errors.Is(err, cluster.ErrNoLeader) && !a.AtLeader:
		return reply, &NotLeaderError{}
	case err == nil && len(reply.Outcome) != len(renewals):
		return reply, errors.New("the node answered another number of renewals than were asked for")
	}
	// If a token belongs to another lease, don't reveal that lease to a caller that may not know of it.
	for i, o := range reply.Outcome {
		if o.GetReason() == fsmpb.Reason_REASON_WRONG_LEASE && !c.mayKnowLease(o.Name, name) {
			reply.Outcome[i] = withoutLease(o)
		}
	}
	return reply, err
}

// minUrgencyMS is the least value of Urgency. All leases with this much time left, or less, are equally urgent, so a
// client with very short leases is not always ahead of the others.
const minUrgencyMS = 4000

// Urgency returns the priority of a renewal in admission control, where the lowest value goes first. It is the time
// that the lease has left, in milliseconds. A malformed request, or a token that holds no lease, goes last. A lease
// that was just renewed has much time left, so a client that floods the node with renewals stays behind those whose
// leases are about to expire.
//
// body is the request's JSON body, and name is its lease, or "" for a batch. Only the first renewal of a batch counts,
// because decoding all of them is the very work that is waiting for admission.
func (s *Service) Urgency(ctx context.Context, name string, body []byte) uint64 {
	first := wire.Renewal{Name: name}
	// Decode at most the first SmallBytes of the body.
	d := jsontext.NewDecoder(bytes.NewReader(body[:min(len(body), admission.SmallBytes)]))
	if name == "" {
		for range 3 { // skip the JSON tokens {, "leases" and [
			if _, err := d.ReadToken(); err != nil {
				return math.MaxUint64
			}
		}
	}
	if err := json.UnmarshalDecode(d, &first); err != nil {
		return math.MaxUint64
	}
	leftMS := uint64(0)
	_, err := s.node.Read(ctx, StaleRead, func(s *fsm.State) { leftMS = s.TimeLeftMS(first.Name, first.Token) })
	if err != nil || leftMS == 0 {
		return math.MaxUint64
	}
	return max(leftMS, minUrgencyMS)
}
