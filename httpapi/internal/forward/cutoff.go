package forward

import "time"

// Behind a TCP load balancer, only a new connection reaches another node. So a node that is cut off closes
// a connection after refusing its request. But it can't tell being cut off from a lost majority, in which
// all clients come straight back. So it closes each client's connections less and less often, and only
// so many in all.

const (
	// cutOffAfter is longer than a node needs to find a detour, or to see that an election is under way.
	cutOffAfter = time.Second
	// maxKept is how long a cut-off node keeps a new connection at most.
	maxKept = 5 * time.Second
	// The handshakes of closesPerSecond take about a tenth of a core.
	closesPerSecond = 100
	closesAtOnce    = 1000
)

// ShouldClose reports whether to close a connection after a 503, so that its client may reach another node.
func (f *Forwarder) ShouldClose(opened time.Time) bool {
	since, cutOff := f.monitor.CutOffSince()
	if !f.monitored || !cutOff || time.Since(since) < cutOffAfter {
		return false
	}
	keep := min(opened.Sub(since.Add(cutOffAfter))/2, maxKept)
	return time.Since(opened) >= keep && f.closes.Allow()
}
