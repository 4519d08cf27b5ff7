package httpapi

import (
	"net/http"

	"fencepost/httpapi/wire"
)

// This file paces refusals: it delays them for a client that gets very many. A refusal such as "invalid request" is
// immediate, so a client that retries in a loop could otherwise take all of the node's processor time.

// needsPacing reports whether p is a refusal that a client can provoke as fast as it can send requests. That is every
// 4xx status except 404, 409 and 412.
//
// Those three describe the cluster's state, such as a lost lease, and a 5xx status reports a cluster in trouble. A
// lease's holder must learn of either without delay. Such answers are also slow already: their requests have passed
// admission control, and most have waited for a majority of the nodes.
func needsPacing(p *wire.Problem) bool {
	switch p.Status {
	case http.StatusNotFound, http.StatusConflict, http.StatusPreconditionFailed:
		return false
	}
	return p.Status < http.StatusInternalServerError
}

// paceRefusal delays the refusal of a plain request, if its client is getting very many.
func (h *Handler) paceRefusal(x *exchange, p *wire.Problem) {
	// A request that matches no route is paced even if its status is 404.
	if !needsPacing(p) && x.route != h.router.unrouted {
		return
	}
	// Don't delay a forwarded request, because it occupies an admission slot at the node that forwarded it. A client
	// could fake the header that marks a request as forwarded. So the caller must have authenticated as a node, unless
	// the cluster has no permissions (access is nil).
	if x.forwarded() && (x.caller.Node || h.auth.access == nil) {
		return
	}
	// Refusals are counted by client: the principal, or else the host. That name is not set yet if the request was
	// refused before authentication.
	if x.ticket.Client == "" {
		x.ticket.Client = x.caller.Client()
	}
	x.body = nil // don't keep this memory during the delay
	x.ticket.PaceRefusal(x.r.Context())
}
