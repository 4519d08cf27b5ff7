package forward

import (
	"context"
	"net/http"
	"time"

	"fencepost/cluster"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/wire"
	"fencepost/internal/peers"
)

// Forwarded says whether another node has sent a request on.
func Forwarded(h http.Header) bool { return len(h[wire.HeaderForwarded]) > 0 || relays(h) }

// OfOtherCluster says that a forwarded request, or its answer, comes from a node of another cluster.
// That may have the address which the leader had before it moved.
func OfOtherCluster(h http.Header, own string) bool {
	theirs := h[wire.HeaderCluster]
	return len(theirs) > 0 && theirs[0] != "" && own != "" && theirs[0] != own
}

// relays says that another node can't reach the leader, and asks this one to pass the request on.
func relays(h http.Header) bool {
	return len(h[wire.HeaderRelay]) > 0 && len(h[wire.HeaderForwarded]) == 0
}

// route is the way to the leader for a node with this status.
func (f *Forwarder) route(s cluster.Status) peers.Route {
	if s.Removed || s.ReplacedBy != "" {
		return peers.Direct(s.LeaderURL)
	}
	return f.monitor.Route(s.LeaderURL)
}

// nextHop is where this request goes if this node doesn't lead.
func (f *Forwarder) nextHop(q *Request) peers.Route {
	next := f.route(q.Status)
	switch {
	case relays(q.Header) && !next.Relayed():
		return next
	case Forwarded(q.Header):
		return peers.Route{}
	case next.URL == "":
		return f.otherHop(q, next)
	}
	return next
}

// otherHop looks for a hop in place of one that has failed.
func (f *Forwarder) otherHop(q *Request, failed peers.Route) peers.Route {
	if Forwarded(q.Header) || !f.monitored {
		return peers.Route{}
	}
	f.monitor.Reroute(q.Context(), func() bool {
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

// hopInUse is the URL at which forwarded requests are on the right way.
func (f *Forwarder) hopInUse() string {
	return f.route(f.node.Status()).URL
}

// IfCutOff forwards a read that this node answers itself as long as it follows a leader. done is
// false if it does, or there is no way to one. A whole answer has all that was acknowledged before.
func (f *Forwarder) IfCutOff(w http.ResponseWriter, q *Request, whole bool) (done bool, err error) {
	if q.Status.LeaderURL != "" || Forwarded(q.Header) || len(q.Header[wire.HeaderRoute]) > 0 {
		return false, nil
	}
	next := f.nextHop(q)
	if q.Status = f.node.Status(); next.URL == "" || q.Status.LeaderURL != "" {
		return false, nil
	}
	if whole { // a released node answers without catching up
		ctx, cancel := context.WithTimeout(q.Context(), f.catchUpTimeout())
		defer cancel()
		if q.leastIndex, err = f.askIndex(ctx, q, next); err != nil {
			return true, err
		}
	}
	return true, f.forwardOrDetour(w, q, next)
}

// makeKey makes the key of a request that has none. Without a leader, this node's reading of the
// cluster clock stands still, and keys by that reading would soon be expired from the start.
func (f *Forwarder) makeKey(q *Request, to peers.Route) {
	if q.KeyLife == 0 {
		return
	}
	nowMS := f.node.Status().ClockMS
	if to.ClockMS > 0 {
		nowMS = max(nowMS, to.ClockMS+document.Milliseconds(time.Since(to.ClockAt)))
	}
	q.Key = wire.NewExpiringKey(nowMS + document.Milliseconds(q.KeyLife))
}
