package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
)

// addressLook is how often a leader looks whether its addresses are of any use.
const addressLook = 250 * time.Millisecond

// yieldIfUnreachable hands leadership over whenever nobody can send this leader a request.
func (tr *transfers) yieldIfUnreachable(ctx context.Context, mb *member) {
	least := 10 * tr.cfg.Election
	for abstain := least; await.Sleep(ctx, addressLook); {
		if tr.followsAnother(mb) {
			abstain = least
		}
		if mb.raft.State() != raft.Leader {
			continue
		}
		why := tr.rule.unreachable(mb)
		if why != "" && tr.standAside(ctx, mb, why, abstain) {
			abstain = max(least, min(2*abstain, yieldRetryMax))
		}
	}
}

// standAside hands over, and stands in no election until it hears of a successor: with a quicker disk,
// this node would win again. That lasts for abstain at most, since it may be the only one that can win.
// It returns false if no voter was told to take over.
func (tr *transfers) standAside(ctx context.Context, mb *member, why string, abstain time.Duration) bool {
	resume := mb.transport.Abstain()
	defer resume()
	// Behind a firewall this node never hears of its successor, so the outcome stays unknown.
	if err := tr.handOverToAny(ctx, mb); err != nil && !errors.Is(err, ErrOutcomeUnknown) {
		return false
	}
	tr.cfg.Logger.Warn("this node has given leadership away", "why", why)
	await.Until(ctx, abstain, func() bool { return tr.followsAnother(mb) })
	return true
}
