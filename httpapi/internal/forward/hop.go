package forward

import (
	"net/http"
	"time"

	"fencepost/cluster"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/wire"
	"fencepost/internal/peers"
)

// This file chooses the next hop of a request. A request normally takes at most two hops: to a relay, and from there
// to the leader. A peers.Route whose URL is "" means that there is no route.
//
// Two headers show where a request is on its way. HeaderRelay asks the receiver to forward it once more.
// HeaderForwarded marks the last hop, after which it is not forwarded again.

// Forwarded reports whether a request comes from another node that has forwarded it, and not directly from a client.
func Forwarded(h http.Header) bool { return len(h[wire.HeaderForwarded]) > 0 || asksForRelay(h) }

// OfOtherCluster reports whether a forwarded request, or its answer, comes from a node of another cluster. That can
// happen if the leader has moved, and another cluster's node now has its former address. own is this cluster's id. If
// either id is unknown, the result is false.
func OfOtherCluster(h http.Header, own string) bool {
	theirs := h[wire.HeaderCluster]
	return len(theirs) > 0 && theirs[0] != "" && own != "" && theirs[0] != own
}

// asksForRelay reports whether a request comes from a node that can't reach the leader, and asks this node to relay
// it.
func asksForRelay(h http.Header) bool {
	return len(h[wire.HeaderRelay]) > 0 && len(h[wire.HeaderForwarded]) == 0
}

// route returns the route to the leader, given this node's status. A node that was removed, or whose cluster was
// replaced after a recovery, takes no detours.
func (f *Forwarder) route(s cluster.Status) peers.Route {
	if s.Removed || s.ReplacedBy != "" {
		return peers.Direct(s.LeaderURL)
	}
	return f.monitor.Route(s.LeaderURL)
}

// nextHop returns where to send a request that this node can't answer itself.
func (f *Forwarder) nextHop(req *Request) peers.Route {
	next := f.route(req.Status)
	switch {
	case asksForRelay(req.Header) && !next.Relayed(): // act as a relay, but only if this node reaches the leader directly
		return next
	case Forwarded(req.Header): // a forwarded request is not forwarded again
		return peers.Route{}
	case next.URL == "":
		return f.otherHop(req, next)
	}
	return next
}

// otherHop looks for another hop, after one has failed or none is known. It waits briefly for the monitor to find one.
// It returns no route if there is no other, if this node has become the leader, or if the request was forwarded
// already.
func (f *Forwarder) otherHop(req *Request, failed peers.Route) peers.Route {
	if Forwarded(req.Header) || !f.monitorRunning {
		return peers.Route{}
	}
	// Reroute makes the monitor probe again, and waits until the callback returns true, or waiting is pointless.
	f.monitor.Reroute(req.Context(), func() bool {
		url := f.hopInUse()
		return url != "" && url != failed.URL
	})
	status := f.node.Status()
	next := f.route(status)
	if next.URL == failed.URL || status.IsLeader {
		return peers.Route{}
	}
	return next
}

// hopInUse returns the URL to which requests are currently forwarded: the leader's or a relay's. It is "" if there is
// none.
func (f *Forwarder) hopInUse() string {
	return f.route(f.node.Status()).URL
}

// ForwardIfCutOff forwards a read that this node normally answers itself, such as a watch or a backup, if this node
// knows no leader but has a route to one. If handled is false, the caller must serve the read.
func (f *Forwarder) ForwardIfCutOff(w http.ResponseWriter, req *Request) (handled bool, err error) {
	// Serve the read here if this node knows a leader, if another node sent it, or if the client forbids forwarding.
	if req.Status.LeaderURL != "" || Forwarded(req.Header) || len(req.Header[wire.HeaderRoute]) > 0 {
		return false, nil
	}
	next := f.nextHop(req)
	// nextHop may have waited, and this node may have found a leader meanwhile.
	req.Status = f.node.Status()
	if next.URL == "" || req.Status.LeaderURL != "" {
		return false, nil
	}
	return true, f.forwardOrDetour(w, req, next)
}

// generateKeyIfNeeded sets req.GeneratedKey to a new idempotency key, which expires after req.KeyLifetime on the
// cluster clock. If KeyLifetime is 0, the request needs none.
//
// While this node has no leader, its own reading of the cluster clock stands still, so a deadline based on it could
// already have passed. The route may have a newer reading: the leader's (to.ClockMS), taken at the local time
// to.ClockAt. The later of the two is used.
func (f *Forwarder) generateKeyIfNeeded(req *Request, to peers.Route) {
	if req.KeyLifetime == 0 {
		return
	}
	nowMS := f.node.Status().ClockMS
	if to.ClockMS > 0 {
		nowMS = max(nowMS, to.ClockMS+document.Milliseconds(time.Since(to.ClockAt)))
	}
	req.GeneratedKey = wire.NewExpiringKey(nowMS + document.Milliseconds(req.KeyLifetime))
}
