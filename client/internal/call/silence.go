package call

import (
	"cmp"
	"time"
)

// answerTime is how long the node may be silent before the client moves on.
func (a *attempt) answerTime() time.Duration {
	if a.probeTimeout > 0 {
		return maxMissedProbes * a.probeTimeout
	}
	return cmp.Or(a.overdueAfter, a.timeout)
}

// checkNetworkIfSilent has the network checked once the attempt has used half its time, so that
// markSilent knows which connections to keep. The caller stops the timer when the attempt has ended.
func (c *Caller) checkNetworkIfSilent(a *attempt) *time.Timer {
	return time.AfterFunc(a.answerTime()/2, func() {
		if a.connSuspect.Load() {
			c.Nodes.CheckNetwork(a.node, a.answerTime())
		}
	})
}

// markSilent moves on from the attempt's node. A dial that fails or is slow, and a new connection that stays
// silent, say nothing about other connections. So only silence on an older connection closes any, and only once.
func (c *Caller) markSilent(a *attempt) {
	c.Nodes.MarkSilent(a.node)
	// Clearing the flag keeps a second markSilent for the same attempt from closing connections again.
	if a.connSuspect.Swap(false) || c.Config.CustomTransport {
		c.Nodes.CloseSuspects(a.node, a.answerTime())
	}
}
