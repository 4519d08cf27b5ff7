package cluster

import (
	"sync/atomic"
	"time"

	"fencepost/cluster/internal/leadrule"
	"fencepost/internal/peers"
)

// faults gathers the facts for the leadership rule that the node's other parts find.
type faults struct {
	facts          *facts
	addresses      *addresses
	differingLists *listFindings
}

func (f *faults) gather() leadrule.Faults {
	found := leadrule.Faults{Clock: f.facts.clockProblem(), Address: f.addresses.refusal()}
	if err := f.facts.cfg.certificateError(); err != nil {
		found.Certificate = err.Error()
	}
	if f.hasOtherMemberList() {
		found.MemberList = otherMembersProblem
	}
	return found
}

// hasOtherMemberList reports whether this node's member list differs from the leader's. It then must not lead, even if
// it is chosen.
func (f *faults) hasOtherMemberList() bool {
	mb := f.facts.life.Member()
	return mb != nil && f.differingLists.has(f.facts.identity.Get().ID, ownMemberList(mb))
}

// An addressFault is an unbroken series of refusals by the leader to record this node's addresses.
type addressFault struct {
	why         string    // the latest reason
	since, last time.Time // the times of the first and the latest refusal
}

// addresses tracks whether the leader refuses to record this node's addresses. The leader refuses if the node does
// not answer at them. Such a node fails Node.Ready, and should not lead.
type addresses struct {
	unrecorded atomic.Pointer[addressFault] // nil unless the addresses are being refused; register clears it
}

// noteRefusal records that the leader has just refused this node's addresses, and why.
func (a *addresses) noteRefusal(why string) {
	fault := &addressFault{why, time.Now(), time.Now()}
	if before := a.unrecorded.Load(); before != nil {
		fault.since = before.since
	}
	a.unrecorded.Store(fault)
}

// refusal returns why this node's addresses are refused, once the refusals have gone on for
// peers.UnreachableAfter. Otherwise it returns "".
func (a *addresses) refusal() string {
	if fault := a.unrecorded.Load(); fault != nil && fault.last.Sub(fault.since) >= peers.UnreachableAfter {
		return fault.why
	}
	return ""
}
