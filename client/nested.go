package client

import (
	"context"
	"slices"

	"fencepost/client/internal/endpoints"
)

// warnIfNested warns of an acquire that can't succeed while the work that makes it holds the same lease.
// The acquire still waits: a goroutine that this work has started may rightly queue behind it.
func (c *Client) warnIfNested(ctx context.Context, name string, asked *acquisition) {
	var holding *Lease
	taken := max(asked.Take, 1)
	for _, l := range enclosingLeases(ctx) {
		if l.Name() == name && l.Err() == nil && c.sharesNodeWith(l.c) {
			holding = l
			taken += max(l.grant.Take, 1)
		}
	}
	if holding != nil && taken > max(holding.grant.Slots, 1) {
		c.config.log.Warn("this work is waiting for a lease that it holds, and gets it only after that is released",
			"lease", name, "token", holding.Token())
	}
}

// enclosingLeases returns the leases whose contexts ctx is derived from.
// The context of a lease has the values of the context that it was acquired with.
func enclosingLeases(ctx context.Context) (leases []*Lease) {
	for l, _ := ctx.Value(leaseInContext{}).(*Lease); l != nil; l, _ = l.ctx.Value(leaseInContext{}).(*Lease) {
		leases = append(leases, l)
	}
	for s, _ := ctx.Value(leaseSetInContext{}).(*LeaseSet); s != nil; s, _ = s.ctx.Value(leaseSetInContext{}).(*LeaseSet) {
		leases = append(leases, s.leases...)
	}
	return leases
}

// sharesNodeWith reports whether two clients are known to use the same cluster.
func (c *Client) sharesNodeWith(other *Client) bool {
	theirs := other.caller.Nodes.List()
	for _, ours := range c.caller.Nodes.List() {
		if slices.ContainsFunc(theirs, func(e *endpoints.Endpoint) bool { return e.URL == ours.URL }) {
			return true
		}
	}
	return false
}
