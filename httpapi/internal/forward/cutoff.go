package forward

import "time"

// This file decides when a cut-off node closes a client's connection. Here, a node counts as cut off only if it also
// has no detour, and sees no election in progress.
//
// Behind a TCP load balancer, a client reaches another node only by a new connection. So a node that is cut off closes
// the connection after it has refused a request. But the node can't tell being cut off from the loss of the majority.
// In that case no node can serve, and all clients would keep reconnecting. So the longer the outage lasts, the longer
// the node keeps each new connection, and it also limits the total rate of closes.

const (
	// cutOffAfter is how long a node must have been cut off before it closes connections. That is longer than it needs
	// to find a detour, or to see that an election is in progress.
	cutOffAfter = time.Second
	// maxKeepOpen is the longest time for which a cut-off node spares a new connection.
	maxKeepOpen = 5 * time.Second
	// closesPerSecond and closesBurst configure Forwarder.closeLimiter. At that rate, the TLS handshakes of the new
	// connections take about a tenth of a core.
	closesPerSecond = 100
	closesBurst     = 1000
)

// ShouldClose reports whether to close a connection after a 503, so that its client may reach another node. opened is
// when the connection was opened.
func (f *Forwarder) ShouldClose(opened time.Time) bool {
	since, cutOff := f.monitor.CutOffSince()
	if !f.monitorRunning || !cutOff || time.Since(since) < cutOffAfter {
		return false
	}
	// This node began to close connections at since+cutOffAfter. The later a connection was opened after that, the
	// longer it is kept: one that was opened 4 s later is kept for 2 s. For an older connection, keep is negative, so
	// it can be closed immediately.
	keep := min(opened.Sub(since.Add(cutOffAfter))/2, maxKeepOpen)
	return time.Since(opened) >= keep && f.closeLimiter.Allow()
}
