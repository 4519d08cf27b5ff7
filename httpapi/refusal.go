package httpapi

import (
	"net/http"

	"fencepost/httpapi/wire"
)

// needsPacing says whether a refusal is one that a client can get as fast as it asks. The others tell
// of the state, or of a cluster in trouble, and a holder must learn of them at once. They have
// been admitted, and most have waited for the log or a quorum check.
func needsPacing(p *wire.Problem) bool {
	switch p.Status {
	case http.StatusNotFound, http.StatusConflict, http.StatusPreconditionFailed:
		return false
	}
	return p.Status < http.StatusInternalServerError
}

// paceRefusal holds up the refusal of a plain request, if its client gets very many. The leader doesn't
// for a forwarded request, which has a place at the node that took it.
func (h *Handler) paceRefusal(x *exchange, p *wire.Problem) {
	if !needsPacing(p) && x.route != h.router.unrouted {
		return
	}
	if x.forwarded() && (x.caller.Node || h.auth.access == nil) {
		return
	}
	if x.ticket.Client == "" { // it was refused before it was identified
		x.ticket.Client = x.caller.Client()
	}
	x.body = nil
	x.ticket.PaceRefusal(x.r.Context(), nil)
}
