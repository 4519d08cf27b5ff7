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

// status is the leader's. A node that knows no leader tells what it knows itself: it is then that an operator asks.
func (m members) status(x *exchange) error {
	if local := x.query.stale || x.status.LeaderURL == "" && !x.forwarded(); !local && !x.status.IsLeader {
		return &service.NotLeaderError{}
	}
	ctx := x.r.Context()
	// Every client in use asks for the members. Waiting for a dead peer, they would fill admission control.
	if x.r.Header.Get(wire.HeaderPrefer) == wire.PreferMinimal {
		if x.status.ReplacedBy != "" { // a client must neither stay here, nor adopt the old members
			return cluster.ErrNoLeader
		}
		ctx = cluster.WithoutProbes(ctx)
		x.setMembers(m.forwarder.MembersDigest()) // before the list is read, so that it is never the newer one
	}
	r, err := m.service.Status(ctx, &x.caller, x.query.stale)
	return respond(x, r, err)
}

func (m members) join(x *exchange) error {
	q := &wire.JoinRequest{Voter: true}
	if err := document.Decode(x.body, q); err != nil {
		return err
	}
	r, err := m.service.Join(x.r.Context(), &x.caller, x.attempt(), q)
	return respond(x, r, err)
}

func (m members) remove(x *exchange) error {
	r, err := m.service.Remove(x.r.Context(), &x.caller, x.attempt(), x.name, x.query.force)
	if errors.Is(err, cluster.ErrHandedOver) {
		x.status = m.service.Node.Status()
		return m.forwarder.ToSuccessor(&x.w, x.forwarding())
	}
	return respond(x, r, err)
}

func (m members) transfer(x *exchange) error {
	var q document.Transfer
	if err := document.DecodeOptional(x.body, &q); err != nil {
		return err
	}
	r, err := m.service.Transfer(x.r.Context(), &x.caller, x.attempt(), q.To)
	return respond(x, r, err)
}

func (m members) formation(x *exchange) error { return x.ok(m.service.PeerStatus(), 384) }

func whoami(x *exchange) error {
	caller, err := x.caller.Describe()
	return respond(x, service.Result[*wire.Caller]{Value: caller}, err)
}
