package cluster

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/await"
	"fencepost/internal/peers"
)

// addressLook is how often a leader looks whether its addresses are of any use.
const addressLook = 250 * time.Millisecond

// A LeaderCheck is what a follower has found at the recorded addresses of the leader of a term.
type LeaderCheck struct {
	Term      uint64 `json:"term"`
	HTTPAddr  string `json:"http_addr"`
	HTTPError string `json:"http_error,omitempty"` // "": the leader answers there
	RaftError string `json:"raft_error,omitempty"`
	TimedOut  bool   `json:"timed_out,omitempty"` // HTTPError is a timeout
}

// addressFault says why the others can't use this node's addresses.
type addressFault struct {
	why         string
	since, last time.Time // when it was first and last seen
}

// addresses is what a node knows about its own addresses.
type addresses struct {
	monitor    *peers.Monitor
	unrecorded atomic.Pointer[addressFault] // why this node's record is refused; nil: it isn't
}

// noteRefusal notes why this node's addresses were not recorded.
func (a *addresses) noteRefusal(why string) {
	fault := &addressFault{why, time.Now(), time.Now()}
	if before := a.unrecorded.Load(); before != nil {
		fault.since = before.since
	}
	a.unrecorded.Store(fault)
}

// refusal is why this node's addresses keep being refused; "": they aren't.
func (a *addresses) refusal() string {
	if fault := a.unrecorded.Load(); fault != nil && fault.last.Sub(fault.since) >= peers.UnreachableAfter {
		return fault.why
	}
	return ""
}

// problem is what is wrong with this node's addresses; "": nothing is known to be.
func (a *addresses) problem() string {
	api, raftPort := a.monitor.Unreached()
	return cmp.Or(api, raftPort, a.refusal())
}

// reasonToYield says why this leader should hand over; "": it should stay. A Raft address that
// nobody reaches is no reason: as a follower, this node would get no entries.
func (a *addresses) reasonToYield(mb *member, self string) string {
	if why := a.refusal(); why != "" {
		return why
	}
	api, raftPort := a.monitor.Unreached()
	healthy := func(id raft.ServerID) bool { return mb.healthy(string(id)) }
	if raftPort != "" && mb.majorityWithout(self, healthy) == nil {
		return "" // a successor would need this node's vote, and can't ask for it
	}
	return api
}

// yieldIfUnreachable hands leadership over whenever nobody can send this leader a request.
func (tr *transfers) yieldIfUnreachable(ctx context.Context, mb *member, own *addresses) {
	least := 2 * abstainElections * tr.cfg.Election
	for abstain := least; await.Sleep(ctx, addressLook); {
		if tr.followsAnother(mb) {
			abstain = least
		}
		if mb.raft.State() != raft.Leader {
			continue
		}
		why := own.reasonToYield(mb, tr.identity.get().ID)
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
