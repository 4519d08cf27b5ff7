package httpapi

import (
	"errors"

	"fencepost/cluster"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/forward"
	"fencepost/httpapi/internal/service"
	"fencepost/httpapi/wire"
)

// members has the handlers of /v1/cluster.
type members struct {
	service   *service.Members
	forwarder *forward.Forwarder
}

// status answers GET /v1/cluster. Normally the leader answers. A node answers from its own view if the client accepts
// a stale answer, or if the node knows no leader, because that is when an operator needs the status.
func (m members) status(x *exchange) error {
	ownViewSuffices := x.query.stale || x.status.LeaderURL == "" && !x.forwarded()
	if !ownViewSuffices && !x.status.IsLeader {
		return &service.NotLeaderError{} // makes ServeHTTP forward the request
	}
	ctx := x.r.Context()
	// Normally the answering node probes each member for its health. "Prefer: return=minimal" skips the probes. Every
	// active client polls the member list with this header: if all those polls waited for a dead member, they would
	// use up the admission slots.
	if x.r.Header.Get(wire.HeaderPrefer) == wire.PreferMinimal {
		// ReplacedBy is set if a recovery has made a new cluster in place of this one. The client must then neither
		// stay with this node, nor adopt its member list.
		if x.status.ReplacedBy != "" {
			return cluster.ErrNoLeader
		}
		ctx = cluster.WithoutProbes(ctx)
		// Add a header with a digest of the members, by which the client later notices changes. Take the digest before
		// the list is read, so that it is never newer than the list.
		x.setMembers(m.forwarder.MembersDigest())
	}
	r, err := m.service.Status(ctx, &x.caller, x.query.stale)
	return respond(x, r, err)
}

func (m members) join(x *exchange) error {
	request := &wire.JoinRequest{Voter: true} // the default, which the body may override
	if err := document.Decode(x.body, request); err != nil {
		return err
	}
	r, err := m.service.Join(x.r.Context(), &x.caller, x.attempt(), request)
	return respond(x, r, err)
}

func (m members) remove(x *exchange) error {
	r, err := m.service.Remove(x.r.Context(), &x.caller, x.attempt(), x.name, x.query.force)
	// This node was the leader, and was asked to remove itself. It has only handed over its leadership, so forward the
	// request to the new leader, which does the removal.
	if errors.Is(err, cluster.ErrHandedOver) {
		x.status = m.service.Node.Status()
		return m.forwarder.ToSuccessor(&x.w, x.forwarding())
	}
	return respond(x, r, err)
}

// transfer hands the leadership over to the member that the body names or, by default, to the most up-to-date voter.
func (m members) transfer(x *exchange) error {
	var request document.Transfer
	if err := document.DecodeOptional(x.body, &request); err != nil {
		return err
	}
	r, err := m.service.Transfer(x.r.Context(), &x.caller, x.attempt(), request.To)
	return respond(x, r, err)
}

// formation answers GET /v1/cluster/formation, by which nodes ask each other for their status, such as when they form
// a cluster.
func (m members) formation(x *exchange) error { return x.ok(m.service.PeerStatus(), usualAnswerBytes) }

// whoami answers GET /v1/whoami with the caller's principal and permissions.
func whoami(x *exchange) error {
	caller, err := x.caller.Describe()
	return respond(x, service.Result[*wire.Caller]{Value: caller}, err)
}
