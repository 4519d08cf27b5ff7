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

// checkOthersIfSilent has the connections to the other nodes checked once the attempt has used half its
// time, so that markSilent knows which to keep. The caller stops the timer when the attempt has ended.
func (c *Caller) checkOthersIfSilent(a *attempt) *time.Timer {
	half := a.answerTime() / 2
	return time.AfterFunc(half, func() {
		if a.suspect.Load() {
			c.Nodes.CheckOthers(a.node, half)
		}
	})
}

// markSilent moves on from the attempt's node. A dial that fails or is slow, and a new connection that stays
// silent, say nothing about other connections. So only silence on an older connection closes any, and only once.
func (c *Caller) markSilent(a *attempt) {
	c.Nodes.MarkSilent(a.node)
	if a.suspect.Swap(false) || c.Config.CustomTransport {
		c.Nodes.CloseUnproven(a.node, a.answerTime())
	}
}
