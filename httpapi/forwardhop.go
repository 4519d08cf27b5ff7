package httpapi

import (
	"context"
	"net/http"
	"time"

	"fencepost/httpapi/wire"
)

// A request takes two hops at most: from the node that took it to a relay, and from there to the
// leader. Each hop has a header of its own. A released node ignores that of the first, and so
// forwards the request as it would a client's.

// mark says in a request which node sends it, and whether the receiver may pass it on.
func (h hop) mark(header http.Header, from string) {
	delete(header, wire.HeaderForwarded)
	delete(header, wire.HeaderRelay)
	if h.relayed() {
		header[wire.HeaderRelay] = []string{from}
	} else {
		header[wire.HeaderForwarded] = []string{from}
	}
}

// forwarded says whether another node has sent this request on.
func (x *exchange) forwarded() bool { return len(x.r.Header[wire.HeaderForwarded]) > 0 || x.relays() }

// relays says that another node can't reach the leader, and asks this one to pass the request on.
func (x *exchange) relays() bool {
	return len(x.r.Header[wire.HeaderRelay]) > 0 && len(x.r.Header[wire.HeaderForwarded]) == 0 && (x.h.access == nil || x.node)
}

// nextHop is where this request goes if this node doesn't lead.
func (x *exchange) nextHop() hop {
	next := x.h.detours.next(x.status)
	switch {
	case x.relays() && !next.relayed():
		return next
	case x.forwarded():
		return hop{}
	case next.url == "":
		return x.otherHop(next)
	case next.url != x.status.LeaderURL:
		x.h.detours.keepChecking()
	}
	return next
}

// otherHop looks for a hop in place of one that has failed.
func (x *exchange) otherHop(failed hop) hop {
	if x.forwarded() || x.h.detours.probes == nil {
		return hop{}
	}
	next := x.h.detours.next(x.h.node.Status())
	if next.url == failed.url || next.url == "" {
		x.h.detours.await(x.r.Context())
	}
	status := x.h.node.Status()
	if next = x.h.detours.next(status); next.url == failed.url || status.IsLeader {
		return hop{}
	}
	return next
}

// elsewhereIfCutOff forwards a read that this node answers itself as long as it follows a leader.
// False: it does, or there is no way to one. A whole answer has all that was acknowledged before.
func (x *exchange) elsewhereIfCutOff(whole bool) bool {
	if x.status.LeaderURL != "" || x.forwarded() || len(x.r.Header[wire.HeaderRoute]) > 0 {
		return false
	}
	next := x.nextHop()
	if x.status = x.h.node.Status(); next.url == "" || x.status.LeaderURL != "" {
		return false
	}
	if whole { // a released node answers without catching up
		ctx, cancel := context.WithTimeout(x.r.Context(), catchUpBound)
		defer cancel()
		var err error
		if x.leastIndex, err = x.askIndex(ctx, next); err != nil {
			x.failed(err, false)
			return true
		}
	}
	x.forwardOrDetour(next, false)
	return true
}

// hopInUse is the URL at which forwarded requests are on the right way. It is asked for as long
// as there are any.
func (h *Handler) hopInUse() string {
	h.detours.keepChecking()
	return h.detours.next(h.node.Status()).url
}

// fitKey makes the key of a request that has none. Without a leader, this node's reading of the
// cluster clock stands still, and keys by that reading would soon be expired from the start.
func (x *exchange) fitKey(to hop) {
	if !x.keyIsOurs {
		return
	}
	x.makeKey()
	if own, told := x.h.node.Status().ClockMS, to.clockMS+milliseconds(time.Since(to.clockAt)); to.clockMS > 0 && told > own {
		x.keyUntil += told - own
		x.key = wire.NewExpiringKey(x.keyUntil)
	}
}
