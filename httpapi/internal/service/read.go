package service

import (
	"cmp"
	"context"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/access"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// WaitersShown is how many of those who wait a lease is answered with.
const WaitersShown = 100

// A Read asks for one lease or key.
type Read struct {
	Attempt
	Name  string
	Stale bool
}

// A List asks for a page of leases or keys, in the order of their names.
type List struct {
	Attempt
	Prefix, After string
	Limit         int
	Stale         bool
}

// A Page is a part of a list.
type Page[T any] struct {
	Items []T
	More  bool
}

// GetKey reads a key. Value is nil if it is not on record, and may be without a value.
func (s *Service) GetKey(ctx context.Context, c *Caller, q Read) (r Result[*fsm.Key], err error) {
	if err := s.limits.CheckName("key", q.Name); err != nil {
		return r, err
	}
	if err := c.May(access.Read, PermissionName(q.Name)); err != nil {
		return r, err
	}
	r.Meta, err = s.Read(ctx, q.Attempt, q.Stale, func(s *fsm.State) { r.Value, _ = s.Key(q.Name) })
	switch k := r.Value; {
	case err != nil:
		r.Value = nil
	case k == nil:
		err = problem.New(wire.CodeNotFound, "the key has no value")
	case !k.Present:
		err = &problem.Error{Code: wire.CodeNotFound, Detail: "the key has no value", Watermark: new(k.Watermark)}
	}
	return r, err
}

// ListKeys reads a page of keys.
func (s *Service) ListKeys(ctx context.Context, c *Caller, q List) (r Result[Page[*fsm.Key]], err error) {
	if err := c.May(access.Read, q.Prefix); err != nil {
		return r, err
	}
	r.Meta, err = s.Read(ctx, q.Attempt, q.Stale, func(s *fsm.State) { r.Value = c.readableKeys(s, q) })
	return r, err
}

// GetLease reads a lease, with its first waiters.
func (s *Service) GetLease(ctx context.Context, c *Caller, q Read) (r Result[*wire.Lease], err error) {
	if err := s.checkNameAndPermission(c, access.Read, "name", q.Name); err != nil {
		return r, err
	}
	var l SeenLease
	var waiters []*fsm.Waiter
	r.Meta, err = s.Read(ctx, q.Attempt, q.Stale, func(s *fsm.State) {
		l.Lease, _ = s.Lease(q.Name)
		l.queued, l.clockMS, waiters = s.QueueLength(q.Name), s.ClockMS(), s.Waiters(q.Name, WaitersShown)
		l.restoreFloor = s.RestoreFloor()
	})
	if err != nil || l.Lease == nil {
		return r, cmp.Or(err, problem.New(wire.CodeNotFound, "no lease of this name is on record"))
	}
	r.Value = l.Document()
	for _, w := range waiters {
		r.Value.Waiters = append(r.Value.Waiters, wire.Waiter{
			Holder: w.Acquire.Holder, Ticket: w.Ticket, Slots: max(w.Acquire.Slots, 1), Take: max(w.Acquire.Take, 1),
			WaitMS: max(w.UntilMS, l.clockMS) - l.clockMS, Metadata: Metadata(w.Acquire.Metadata),
		})
	}
	return r, nil
}

// ListLeases reads a page of leases.
func (s *Service) ListLeases(ctx context.Context, c *Caller, q List) (r Result[Page[SeenLease]], err error) {
	if err := c.May(access.Read, q.Prefix); err != nil {
		return r, err
	}
	r.Meta, err = s.Read(ctx, q.Attempt, q.Stale, func(s *fsm.State) {
		leases, more := s.Leases(q.Prefix, q.After, q.Limit)
		r.Value = Page[SeenLease]{make([]SeenLease, len(leases)), more}
		for i, l := range leases {
			r.Value.Items[i] = SeenLease{l, s.QueueLength(l.Name), s.ClockMS(), s.RestoreFloor()}
		}
	})
	return r, err
}

// SeenLease is a lease as a read saw it.
type SeenLease struct {
	*fsm.Lease
	queued       int
	clockMS      uint64
	restoreFloor uint64
}

// Document is what a read answers. A lease that has ended has no holder; its token is still
// its last one.
func (l SeenLease) Document() *wire.Lease {
	holders := make([]wire.Holder, len(l.Holders))
	for i, h := range l.Holders {
		holders[i] = holderDocument(h, l.clockMS)
	}
	var first wire.Holder
	if h := l.FirstToExpire(); h != nil {
		first = holderDocument(h, l.clockMS)
	}
	grace, free := max(l.GraceUntilMS, l.clockMS)-l.clockMS, l.Slots-l.Used()
	if grace > 0 {
		free = 0 // nobody is granted any of them
	}
	return &wire.Lease{
		Name: l.Name, Held: l.HasHolders(), Holder: first.Holder, Token: first.Token, TTLMS: first.TTLMS, ExpiresInMS: first.ExpiresInMS,
		Renewals: first.Renewals, Metadata: first.Metadata, LastToken: l.LastToken, QueueLength: uint64(l.queued), GraceMS: grace,
		Blocked: grace > 0 && l.LastToken <= l.restoreFloor, Slots: l.Slots, Free: free, Holders: holders,
	}
}

func holderDocument(h *fsm.Holder, clockMS uint64) wire.Holder {
	return wire.Holder{
		Holder: h.Holder, Token: h.Token, Take: h.Take, TTLMS: h.TTLMS, ExpiresInMS: h.ExpiresInMS(clockMS), Renewals: h.Renewals, Metadata: Metadata(h.Metadata),
	}
}

// Metadata is a lease's as documents have it.
func Metadata(pairs []*fsmpb.Pair) map[string]string {
	if len(pairs) == 0 {
		return nil
	}
	m := make(map[string]string, len(pairs))
	for _, p := range pairs {
		m[p.Key] = p.Value
	}
	return m
}
