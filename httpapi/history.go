package httpapi

import (
	"fencepost/httpapi/internal/forward"
	"fencepost/httpapi/internal/past"
	"fencepost/httpapi/wire"
)

// histories has the handlers of /v1/history (a lease's past holders and refused writes) and /v1/refusals (refused
// writes by prefix). These requests are not forwarded: the node that receives one answers it. It uses the forwarder
// only to catch up with the leader, and to ask the other nodes for their records.
type histories struct {
	node      Node
	forwarder *forward.Forwarder
}

func (hs histories) get(x *exchange) error {
	history, err := hs.read(x)
	if err != nil {
		return err
	}
	estimatedBytes := 192*len(history.Holders) + 320*len(history.Refusals) + 256
	return x.ok(history, estimatedBytes)
}

func (hs histories) refusals(x *exchange) error {
	history, err := hs.read(x)
	if err != nil {
		return err
	}
	estimatedBytes := 320*len(history.Refusals) + 256
	// Gaps are the ranges of the log for which records may be missing.
	return x.ok(&wire.Refusals{Refusals: history.Refusals, Gaps: history.Gaps}, estimatedBytes)
}

// read runs the request's query. Unless the client accepts a stale answer, it first waits until this node has applied
// all that was acknowledged before the request.
func (hs histories) read(x *exchange) (*wire.History, error) {
	if !x.query.stale {
		if err := hs.forwarder.CatchUp(x.forwarding()); err != nil {
			return nil, err
		}
	}
	query := past.Query{Name: x.name, Prefix: x.query.prefix, Since: x.query.since, Limit: x.query.limit}
	// Each node records its own history, which may have gaps. So let package past ask the other nodes, too. The header
	// "Fencepost-Route: local" asks for this node's records only.
	if x.r.Header.Get(wire.HeaderRoute) != wire.RouteLocal {
		query.AskPeers = hs.forwarder.AskPeers
	}
	r, err := past.Read(x.r.Context(), hs.node, &x.caller, query)
	r.Stale = x.query.stale // if true, applyMeta adds the header that says how old the data may be
	x.applyMeta(r.Meta)
	return r.Value, err
}
