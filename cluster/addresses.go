package cluster

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"fencepost/internal/peers"
)

// This file has three ways in which a node's addresses can be wrong: followers can't reach the leader at its
// addresses, the leader refuses to record a node's addresses, or a new node can't reach its peers or itself.

// A LeaderCheck is the result of a follower's attempt to reach the leader of a term at the leader's recorded
// addresses. Followers report it in their PeerStatus, from which the leader learns whether it can be reached.
type LeaderCheck struct {
	Term      uint64 `json:"term"`
	HTTPAddr  string `json:"http_addr"`
	HTTPError string `json:"http_error,omitempty"` // "" if the leader answers at HTTPAddr
	RaftError string `json:"raft_error,omitempty"` // "" if the leader answers at its Raft address
	TimedOut  bool   `json:"timed_out,omitempty"`  // HTTPError is a timeout
}

// An addressFault is an unbroken series of refusals by the leader to record this node's addresses.
type addressFault struct {
	why         string    // the latest reason
	since, last time.Time // the times of the first and the latest refusal
}

// addresses tracks whether the leader refuses to record this node's addresses. The leader refuses if the node does
// not answer at them (moves.go). Such a node fails Node.Ready, and should not lead.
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

// whyPeersAreMissing explains that no cluster can form, because the peers in missing have not answered.
//
// A node asks every address in --peers, including its own. It recognizes its own answer by ownID, because --peers may
// spell its address differently. If its own answer is missing too, the node may be unable to reach itself, so the
// text adds advice for that.
func whyPeersAreMissing(ownID string, answers []PeerStatus, missing []string) string {
	why := "no answer from " + strings.Join(missing, ", ") + ". A new cluster forms only when all --peers answer"
	if slices.ContainsFunc(answers, func(s PeerStatus) bool { return s.ID == ownID }) {
		return why + ": start them, or correct --peers on all nodes"
	}
	return why + ", and this node must reach its own address, too. Start any other node that is down, or correct --peers on all nodes. " +
		"Behind NAT, listen on all addresses, and add the public address to the loopback interface: see docs/operations/install.md#behind-nat"
}
