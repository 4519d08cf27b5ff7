package forward

import (
	"net/http"

	"fencepost/httpapi/wire"
)

// A client can mark a renewal as one that can wait (wire.HeaderCanWait). The leader then holds it for some tens of
// milliseconds, so that it shares a log entry with other renewals. Such a renewal is said to linger.

// maxLingering is how many of this node's forwarded renewals may linger at the leader. Each occupies a connection, and
// counts against this node's limit on concurrent requests. A renewal above the limit is sent without the mark. The
// leader then proposes it immediately, together with all that linger.
const maxLingering = 8

// CanWait reports whether a renewal's headers allow it to linger.
func CanWait(h http.Header) bool { return h.Get(wire.HeaderCanWait) == "true" }

// limitLingering is called with the headers (out) of a request that is about to be forwarded. If the request can wait,
// it counts as lingering until done is called. If the count exceeds maxLingering, limitLingering deletes the mark from
// out.
func (f *Forwarder) limitLingering(out http.Header) (done func()) {
	if !CanWait(out) {
		return func() {}
	}
	if f.lingering.Add(1) > maxLingering {
		out.Del(wire.HeaderCanWait)
	}
	return func() { f.lingering.Add(-1) }
}
