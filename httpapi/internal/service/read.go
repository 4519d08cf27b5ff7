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

// This file serves the reads of keys and leases. Each request embeds an Attempt, which says whether it arrived at the
// leader. Service.Read calls a function with the state, and returns the Meta of the answer, such as its log index. On a
// follower it fails unless a stale read is enough, and the request is then forwarded.

// WaitersShown is the most waiters that GetLease lists.
const WaitersShown = 100

// A Read is a request for one lease or key.
type Read struct {
	Attempt
	Name  string
	Stale bool // whether a stale read is enough
}

// A List is a request for a page of leases or keys, in the order of their names.
type List struct {
	Attempt
	Prefix, After string // the page has only names that begin with Prefix and sort after After
	Limit         int    // the most items in the page
	Stale         bool   // whether a stale read is enough
}

// A Page is a part of a list.
type Page[T any] struct {
	Items []T
	More  bool // whether more items follow this page
}

// GetKey reads a key. If the key has no value, the error is not_found. The result's Value is then nil, unless the
// state still has a record of the key, such as that of a deleted key with its watermark.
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
	case !k.Present: // the state has a record of the key, but no value
		err = &problem.Error{Code: wire.CodeNotFound, Detail: "the key has no value", Watermark: new(k.Watermark)}
	}
	return r, err
}

// ListKeys reads a page of keys. It leaves out the keys of a Terraform state that the caller may not read.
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
		// Slots is how many slots the waiter wants the lease to have, and Take how many of them it wants for itself; 0
		// means 1 in both. WaitMS is the time until its wait times out, and never negative.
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

// SeenLease is a lease, together with the other facts from the same read that Document needs.
type SeenLease struct {
	*fsm.Lease
	queued       int    // the length of the lease's queue
	clockMS      uint64 // the cluster clock at the read
	restoreFloor uint64 // tokens up to this one are from before the last restore or recovery
}

// Document returns the lease as the API shows it. The fields about a single holder describe the holder that expires
// first. A lease that has ended has no holder, but still reports its last token.
func (l SeenLease) Document() *wire.Lease {
	holders := make([]wire.Holder, len(l.Holders))
	for i, h := range l.Holders {
		holders[i] = holderDocument(h, l.clockMS)
	}
	var first wire.Holder
	if h := l.FirstToExpire(); h != nil {
		first = holderDocument(h, l.clockMS)
	}
	// grace is the time left of the lease's grace, or 0. free is the number of slots that no holder has taken.
	grace, free := max(l.GraceUntilMS, l.clockMS)-l.clockMS, l.Slots-l.Used()
	if grace > 0 {
		free = 0 // no slot is granted during the grace
	}
	// A block is stored as a grace. So the name is blocked if it has a grace, and its last token is from before the
	// last restore or recovery.
	return &wire.Lease{
		Name: l.Name, Held: l.HasHolders(), Holder: first.Holder, Token: first.Token, TTLMS: first.TTLMS, ExpiresInMS: first.ExpiresInMS,
		Renewals: first.Renewals, Metadata: first.Metadata, LastToken: l.LastToken, QueueLength: uint64(l.queued), GraceMS: grace,
		Blocked: grace > 0 && l.LastToken <= l.restoreFloor, Slots: l.Slots, Free: free, Holders: holders,
	}
}

// DocumentBytes estimates the size of Document as JSON. Escapes can make it up to six times as large.
func (l SeenLease) DocumentBytes() int {
	const leaseFields, holderFields, pairSyntax = 224, 128, len(`"":"",`)
	total, largest := 0, 0
	for _, h := range l.Holders {
		bytes := len(h.Holder)
		for _, p := range h.Metadata {
			bytes += len(p.Key) + len(p.Value) + pairSyntax
		}
		total += holderFields + bytes
		largest = max(largest, bytes)
	}
	return leaseFields + len(l.Name) + total + largest // the lease's own fields repeat those of one holder
}

func holderDocument(h *fsm.Holder, clockMS uint64) wire.Holder {
	return wire.Holder{
		Holder: h.Holder, Token: h.Token, Take: h.Take, TTLMS: h.TTLMS, ExpiresInMS: h.ExpiresInMS(clockMS), Renewals: h.Renewals, Metadata: Metadata(h.Metadata),
	}
}

// Metadata converts a lease's metadata to the map that JSON bodies use. It returns nil if there is no metadata.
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
