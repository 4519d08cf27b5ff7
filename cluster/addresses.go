package cluster

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"fencepost/internal/peers"
)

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

// whyPeersAreMissing says why no cluster forms. A node knows itself by the id in its answer, because --peers
// may spell its address in another way. Without that answer, one of the missing peers may be the node itself.
func whyPeersAreMissing(ownID string, answers []PeerStatus, missing []string) string {
	why := "no answer from " + strings.Join(missing, ", ") + ". A new cluster forms only when all --peers answer"
	if slices.ContainsFunc(answers, func(s PeerStatus) bool { return s.ID == ownID }) {
		return why + ": start them, or correct --peers on all nodes"
	}
	return why + ", and this node must reach its own address, too. Start any other node that is down, or correct --peers on all nodes. " +
		"Behind NAT, listen on all addresses, and add the public address to the loopback interface: see docs/operations/install.md#behind-nat"
}
