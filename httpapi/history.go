package httpapi

import (
	"fencepost/httpapi/internal/forward"
	"fencepost/httpapi/internal/past"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// histories has the handlers of /v1/history and /v1/refusals. The node that is asked answers, once it has caught up.
type histories struct {
	node      Node
	forwarder *forward.Forwarder
}

func (hs histories) get(x *exchange) error {
	h, err := hs.read(x)
	if err != nil {
		return err
	}
	return x.ok(h, 192*len(h.Holders)+320*len(h.Refusals)+256)
}

func (hs histories) refusals(x *exchange) error {
	h, err := hs.read(x)
	if err != nil {
		return err
	}
	return x.ok(&wire.Refusals{Refusals: h.Refusals, Gaps: h.Gaps}, 320*len(h.Refusals)+256)
}

func (hs histories) read(x *exchange) (*wire.History, error) {
	node, ok := hs.node.(past.Node)
	if !ok {
		return nil, problem.New(wire.CodeNotFound, "this node keeps no history")
	}
	if !x.query.stale {
		if err := hs.forwarder.CatchUp(x.forwarding()); err != nil {
			return nil, err
		}
	}
	q := past.Query{Name: x.name, Prefix: x.query.prefix, Since: x.query.since, Limit: x.query.limit}
	if x.r.Header.Get(wire.HeaderRoute) != wire.RouteLocal {
		q.AskPeers = hs.forwarder.AskPeers
	}
	r, err := past.Read(x.r.Context(), node, &x.caller, q)
	r.Stale = x.query.stale
	x.note(r.Meta)
	return r.Value, err
}
