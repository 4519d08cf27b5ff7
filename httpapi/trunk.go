package httpapi

import (
	"io"
	"net"

	"fencepost/httpapi/internal/trunk"
)

// This file opens trunks: connections that the requests which a follower forwards share. Package trunk serves them, and
// passes each request to Handler.ServeHTTP.

// openTrunk upgrades the request's connection to a trunk, and serves the trunk until it ends.
func (h *Handler) openTrunk(x *exchange) error {
	if err := checkUpgrade(x.r, trunk.Protocol); err != nil {
		return err
	}
	why, refusal := h.trunks.Serve(trunk.Opening{
		Request: x.r, Traffic: trunk.Traffic(x.name), Recheck: x.caller.Recheck,
		Upgrade: func() (net.Conn, io.Reader, error) { return x.upgrade(trunk.Protocol) },
	})
	if refusal == nil {
		h.log.Debug("a trunk has ended", "request_id", x.id, "from", x.caller.From, "why", why)
	}
	return refusal
}

// fitsTrunk reports whether trunks carry the operation: those of streams, and renewals and cancels. Their requests and
// answers are usually small.
func (o *operation) fitsTrunk() bool { return o.stream != "" || o.class.RenewsOrEndsLeases() }
