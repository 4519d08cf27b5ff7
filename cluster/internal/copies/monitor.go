package copies

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/hashicorp/raft"
)

// This file has the functions by which the peer monitor (internal/peers) probes members, and searches for them.

// ProbeMember returns nil if a process with this member id answers at the Raft address. It implements
// peers.Config.Probe.
func (lo *Locator) ProbeMember(ctx context.Context, id, address string) error {
	_, err := lo.copies.probe(ctx, lo.life.Member(), raft.ServerID(id), raft.ServerAddress(address))
	return err
}

// ProbeVoter is like ProbeMember, but also fails if the process is a copy, which does not vote. It implements
// peers.Config.ProbeVoter.
func (lo *Locator) ProbeVoter(ctx context.Context, id, address string) error {
	p, err := lo.copies.probe(ctx, lo.life.Member(), raft.ServerID(id), raft.ServerAddress(address))
	if err == nil && p.Copy {
		return errors.New("it is a copy")
	}
	return err
}

// LocateMember searches for a member that may have moved, and sets a route to it. advertised has the Raft addresses
// that the monitor has read in the status of nodes with this id. It returns an error if it finds no process that
// may speak for the member. It implements peers.Config.Locate.
//
// Recording a new address takes a leader, and electing a leader takes the right addresses. Routes break that
// circle, by telling the transport where the members are until the addresses are recorded.
func (lo *Locator) LocateMember(ctx context.Context, id string, advertised []string) error {
	mb := lo.life.Member()
	server, isMember := mb.Server(id)
	if !isMember {
		return nil
	}
	routes, heard := mb.Transport.Routes()          // heard: the address that each candidate gave as its own
	hints := []raft.ServerAddress{heard[server.ID]} // further addresses to probe
	for _, address := range advertised {
		hints = append(hints, raft.ServerAddress(address))
	}
	elsewhere := func(at raft.ServerAddress) bool { return at != "" && at != server.Address }
	// If there is a leader, and nothing points to another address, there is no need to probe.
	if lo.life.KnowsLeader() && !elsewhere(routes[server.ID]) && !slices.ContainsFunc(hints, elsewhere) {
		mb.Transport.SetRoute(server.ID, noRoute)
		return nil
	}
	// If no speaker is found, return the first reason that applies: an outdated copy has answered, the probe
	// of the advertised address has failed, or that of the recorded address has.
	found := lo.locate(ctx, mb, server, hints...)
	switch {
	case found.speaker != nil:
		return nil
	case len(advertised) > 0:
		return cmp.Or(found.outdatedCopy, found.failures[raft.ServerAddress(advertised[0])], found.failures[server.Address])
	}
	return cmp.Or(found.outdatedCopy, found.failures[server.Address])
}
