package forward

import (
	"context"
	"net/http"
	"time"

	"fencepost/httpapi/internal/document"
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

// nextHop is where this request goes if this node doesn't lead.
func (f *Forwarder) nextHop(q *Request) hop {
	next := f.detours.next(q.Status)
	switch {
	case relays(q.Header) && !next.relayed():
		return next
	case Forwarded(q.Header):
		return hop{}
	case next.url == "":
		return f.otherHop(q, next)
	case next.url != q.Status.LeaderURL:
		f.detours.keepChecking()
	}
	return next
}

// otherHop looks for a hop in place of one that has failed.
func (f *Forwarder) otherHop(q *Request, failed hop) hop {
	if Forwarded(q.Header) || f.detours.probes == nil {
		return hop{}
	}
	next := f.detours.next(f.node.Status())
	if next.url == failed.url || next.url == "" {
		f.detours.await(q.Context())
	}
	status := f.node.Status()
	if next = f.detours.next(status); next.url == failed.url || status.IsLeader {
		return hop{}
	}
	return next
}

// hopInUse is the URL at which forwarded requests are on the right way. It is asked for as long
// as there are any.
func (f *Forwarder) hopInUse() string {
	f.detours.keepChecking()
	return f.detours.next(f.node.Status()).url
}

// IfCutOff forwards a read that this node answers itself as long as it follows a leader. done is
// false if it does, or there is no way to one. A whole answer has all that was acknowledged before.
func (f *Forwarder) IfCutOff(w http.ResponseWriter, q *Request, whole bool) (done bool, err error) {
	if q.Status.LeaderURL != "" || Forwarded(q.Header) || len(q.Header[wire.HeaderRoute]) > 0 {
		return false, nil
	}
	next := f.nextHop(q)
	if q.Status = f.node.Status(); next.url == "" || q.Status.LeaderURL != "" {
		return false, nil
	}
	if whole { // a released node answers without catching up
		ctx, cancel := context.WithTimeout(q.Context(), catchUpBound)
		defer cancel()
		if q.leastIndex, err = f.askIndex(ctx, q, next); err != nil {
			return true, err
		}
	}
	return true, f.forwardOrDetour(w, q, next)
}

// makeKey makes the key of a request that has none. Without a leader, this node's reading of the
// cluster clock stands still, and keys by that reading would soon be expired from the start.
func (f *Forwarder) makeKey(q *Request, to hop) {
	if q.KeyLife == 0 {
		return
	}
	nowMS := f.node.Status().ClockMS
	if to.clockMS > 0 {
		nowMS = max(nowMS, to.clockMS+document.Milliseconds(time.Since(to.clockAt)))
	}
	q.Key = wire.NewExpiringKey(nowMS + document.Milliseconds(q.KeyLife))
}
