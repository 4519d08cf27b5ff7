package httpapi

import (
	"fencepost/httpapi/internal/forward"
	"fencepost/httpapi/internal/past"
	"fencepost/httpapi/wire"
)

// histories has the handlers of /v1/history and /v1/refusals. The node that is asked answers, once it has caught up.
type histories struct {
	node      Node
	forwarder *forward.Forwarder
}

func (hs histories) get(x *exchange) error {
	history, err := hs.read(x)
	if err != nil {
		return err
	}
	// The second argument estimates the answer's size in bytes.
	return x.ok(history, 192*len(history.Holders)+320*len(history.Refusals)+256)
}

func (hs histories) refusals(x *exchange) error {
	history, err := hs.read(x)
	if err != nil {
		return err
	}
	// Gaps are the ranges of the log for which records may be missing. The second argument is again a size estimate.
	return x.ok(&wire.Refusals{Refusals: history.Refusals, Gaps: history.Gaps}, 320*len(history.Refusals)+256)
}

func (hs histories) read(x *exchange) (*wire.History, error) {
	if !x.query.stale {
		if err := hs.forwarder.CatchUp(x.forwarding()); err != nil {
			return nil, err
		}
	}
	query := past.Query{Name: x.name, Prefix: x.query.prefix, Since: x.query.since, Limit: x.query.limit}
	if x.r.Header.Get(wire.HeaderRoute) != wire.RouteLocal {
		query.AskPeers = hs.forwarder.AskPeers
	}
	r, err := past.Read(x.r.Context(), hs.node, &x.caller, query)
	r.Stale = x.query.stale
	x.applyMeta(r.Meta)
	return r.Value, err
}
