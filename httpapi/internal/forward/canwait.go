package forward

import (
	"net/http"

	"fencepost/httpapi/wire"
)

// maxLingering is how many forwarded renewals may wait at the leader for others. Each keeps a connection, and a
// place of this node's admission control. The next one goes as urgent, and so ends the wait of all.
const maxLingering = 8

// CanWait reports whether a renewal says that it can wait for others.
func CanWait(h http.Header) bool { return h.Get(wire.HeaderCanWait) == "true" }

// limitLingering counts an outgoing renewal that can wait until done is called, or makes it urgent.
func (f *Forwarder) limitLingering(out http.Header) (done func()) {
	if !CanWait(out) {
		return func() {}
	}
	if f.lingering.Add(1) > maxLingering {
		out.Del(wire.HeaderCanWait)
	}
	return func() { f.lingering.Add(-1) }
}
