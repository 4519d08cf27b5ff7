package service

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"math"
	"strconv"

	"github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/admission"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// A Renew says by when a lease ends at the earliest. That never shortens it, so it may be repeated
// without being remembered.
type Renew struct {
	Attempt
	Name string
	document.Renew
	Options cluster.RenewOptions
}

// Renew renews one lease.
func (s *Service) Renew(ctx context.Context, c *Caller, q Renew) (r Result[*wire.Renewed], err error) {
	if err := cmp.Or(s.limits.CheckName("name", q.Name), s.limits.checkRenewal(q.Token, q.TTLMS)); err != nil {
		return r, err
	}
	all, err := s.renew(ctx, c, q.Attempt, q.Name, []*fsmpb.Renewal{{Name: q.Name, Token: q.Token, TtlMs: orZero(q.TTLMS)}}, q.Options)
	if err != nil {
		return r, err
	}
	o := all.Outcome[0]
	r.Index, r.Value = all.Index, &wire.Renewed{Name: o.Name, Token: o.Token, TTLMS: o.TtlMs, ExpiresInMS: o.ExpiresInMs}
	return r, asked{c, q.Name, q.Key}.verdict(cluster.Reply[*fsmpb.Outcome]{Outcome: o}, nil)
}

// RenewMany is a batch of renewals.
type RenewMany struct {
	Attempt
	document.RenewMany
	Options cluster.RenewOptions
}

// RenewMany answers each renewal by itself.
func (s *Service) RenewMany(ctx context.Context, c *Caller, q RenewMany) (r Result[*wire.RenewedMany], err error) {
	if len(q.Leases) > s.limits.BatchRenewals {
		return r, problem.TooMany("leases", len(q.Leases), s.limits.BatchRenewals)
	}
	if len(q.Leases) == 0 {
		return r, problem.Invalid("leases", "must have 1 to "+strconv.Itoa(s.limits.BatchRenewals)+" elements")
	}
	all, rs := make([]fsmpb.Renewal, len(q.Leases)), make([]*fsmpb.Renewal, len(q.Leases))
	for i, l := range q.Leases {
		if err := cmp.Or(s.limits.CheckName("name", l.Name), s.limits.checkRenewal(l.Token, l.TTLMS)); err != nil {
			return r, problem.InElement("leases", i, err)
		}
		rs[i] = &all[i]
		rs[i].Name, rs[i].Token, rs[i].TtlMs = l.Name, l.Token, orZero(l.TTLMS)
	}
	reply, err := s.renew(ctx, c, q.Attempt, "", rs, q.Options)
	if err != nil {
		return r, err
	}
	results := make([]wire.RenewResult, len(rs))
	for i, o := range reply.Outcome {
		results[i] = wire.RenewResult{Name: rs[i].Name, Token: rs[i].Token, Code: codeOf(o.Code), Reason: ReasonOf(o.Reason)}
		if results[i].Code == "" {
			results[i].ExpiresInMS = o.ExpiresInMs
		}
	}
	r.Index, r.Value = reply.Index, &wire.RenewedMany{Results: results}
	return r, nil
}

// renew asks this node first: it can refuse tokens that hold nothing any more, be it
// the leader or not. What it can't decide goes to the leader.
func (s *Service) renew(ctx context.Context, c *Caller, a Attempt, name string, rs []*fsmpb.Renewal, options cluster.RenewOptions) (reply cluster.Reply[[]*fsmpb.Outcome], err error) {
	for _, r := range rs {
		if err := c.May(access.Acquire, r.Name); err != nil {
			return reply, err
		}
		r.Principal = c.Principal
	}
	reply, err = s.leaseNode().RenewWith(ctx, rs, options)
	switch {
	case errors.Is(err, cluster.ErrNoLeader) && !a.AtLeader:
		return reply, &NotLeaderError{}
	case err == nil && len(reply.Outcome) != len(rs):
		return reply, errors.New("the node answered another number of renewals than were asked for")
	}
	for i, o := range reply.Outcome {
		if o.GetReason() == fsmpb.Reason_REASON_WRONG_LEASE && !c.knows(o.Name, name) {
			reply.Outcome[i] = discreet(o)
		}
	}
	return reply, err
}

// urgentMS is how much time a lease has left when its renewals become as urgent as any: a client with
// very short leases is not always ahead of the others.
const urgentMS = 4000

// Urgency is how much time the lease of a renewal has left, or the first lease of a batch: the
// least goes first, and a token that holds nothing goes last. Who wants to be ahead again must
// let a lease come near its end again, so a flood of renewals holds up no honest one. All of a
// batch is not looked at, since that is the work.
func (s *Service) Urgency(ctx context.Context, name string, body []byte) uint64 {
	first := wire.Renewal{Name: name}
	d := jsontext.NewDecoder(bytes.NewReader(body[:min(len(body), admission.SmallBytes)]))
	if name == "" {
		for range 3 { // {, "leases", [
			if _, err := d.ReadToken(); err != nil {
				return math.MaxUint64
			}
		}
	}
	if err := json.UnmarshalDecode(d, &first); err != nil {
		return math.MaxUint64
	}
	leftMS := uint64(0)
	_, err := s.node.Read(ctx, true, func(s *fsm.State) { leftMS = s.TimeLeftMS(first.Name, first.Token) })
	if err != nil || leftMS == 0 {
		return math.MaxUint64
	}
	return max(leftMS, urgentMS)
}
