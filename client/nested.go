package client

import (
	"context"
	"slices"

	"fencepost/client/internal/endpoints"
)

// warnIfNested logs a warning if an acquire looks like a deadlock, as when the function of Client.Do acquires its own
// lease again. That is so if ctx is derived from the context of a held lease of this name, and the lease has too few
// slots for both. acq has the options of the new acquire.
//
// It is only a warning, because the holder may have started a goroutine that is meant to get the lease after it.
func (c *Client) warnIfNested(ctx context.Context, name string, acq *acquisition) {
	var holding *Lease
	// Take is how many slots a holder takes, and Slots how many the lease has. In both, 0 means 1.
	taken := max(acq.Take, 1) // the slots that this acquire needs, plus those that the work holds
	for _, l := range enclosingLeases(ctx) {
		// The same name, still held, and in the same cluster. l.c is the client that acquired l.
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

// enclosingLeases returns the leases from whose contexts ctx is derived. The context of a Lease has that lease under
// the context key leaseInContext, and that of a LeaseSet has the set under leaseSetInContext.
//
// ctx.Value gives only the innermost lease. But l.ctx keeps the values of the context with which l was acquired,
// so it gives the next outer lease. The same goes for sets.
func enclosingLeases(ctx context.Context) (leases []*Lease) {
	for l, _ := ctx.Value(leaseInContext{}).(*Lease); l != nil; l, _ = l.ctx.Value(leaseInContext{}).(*Lease) {
		leases = append(leases, l)
	}
	for s, _ := ctx.Value(leaseSetInContext{}).(*LeaseSet); s != nil; s, _ = s.ctx.Value(leaseSetInContext{}).(*LeaseSet) {
		leases = append(leases, s.leases...)
	}
	return leases
}

// sharesNodeWith reports whether two clients have an endpoint in common, and so are known to use the same cluster.
func (c *Client) sharesNodeWith(other *Client) bool {
	theirs := other.caller.Nodes.List()
	for _, ours := range c.caller.Nodes.List() {
		if slices.ContainsFunc(theirs, func(e *endpoints.Endpoint) bool { return e.URL == ours.URL }) {
			return true
		}
	}
	return false
}
