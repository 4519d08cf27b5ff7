package call

import (
	"cmp"
	"time"
)

// This file handles an attempt that gets no response. Either the node is slow or hangs, or a NAT has silently dropped
// the client's connections. In the second case, the other idle connections are probably dead too, and must be closed.
//
// A NAT may have dropped an attempt's connection if that was reused or idle, or carries a wait. For such an attempt,
// this file calls two methods of the client's set of endpoints:
//
//   - CheckNetwork pings another node on an existing connection. An answer shows that the network works.
//   - CloseSuspects closes the idle connections to the silent node. Unless the network is known to work, it closes
//     those to all other nodes too.

// maxSilence returns how long the node may be unresponsive before the client turns to another node.
func (a *attempt) maxSilence() time.Duration {
	// A waiting acquire expects no early response. It leaves the node after maxMissedProbes unanswered probes in a row.
	if a.probeTimeout > 0 {
		return maxMissedProbes * a.probeTimeout
	}
	// overdueAfter is set if the next attempt starts before this one times out, as in hedging. Otherwise it is 0.
	return cmp.Or(a.overdueAfter, a.timeout)
}

// checkNetworkIfSilent starts a timer for half of the attempt's maxSilence. When it fires, it checks the network, if
// the attempt's connection may have been dropped. The result tells a later CloseSuspects which connections to keep. The
// caller stops the timer when the attempt has ended.
func (c *Caller) checkNetworkIfSilent(a *attempt) *time.Timer {
	return time.AfterFunc(a.maxSilence()/2, func() {
		if a.connMayBeDropped.Load() {
			c.Nodes.CheckNetwork(a.node, a.maxSilence())
		}
	})
}

// markSilent marks the attempt's node as unresponsive, so that the next attempt goes to another node.
//
// It closes idle connections only if the attempt's connection may have been dropped. A failed or slow dial, or silence
// on a new connection, says nothing about other connections. With the application's own transport, the client can't
// tell these cases apart, and always closes idle connections.
func (c *Caller) markSilent(a *attempt) {
	c.Nodes.MarkSilent(a.node)
	if a.unanswered != nil {
		a.unanswered.add(a.node, a.began)
	}
	// Clearing the flag keeps a second markSilent for the same attempt from closing connections again.
	if a.connMayBeDropped.Swap(false) || c.Config.CustomTransport {
		c.Nodes.CloseSuspects(a.node, a.maxSilence())
	}
}
