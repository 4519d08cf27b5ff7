package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"fencepost/cluster/internal/clock"
	"fencepost/cluster/internal/copies"
	"fencepost/cluster/internal/disk"
	"fencepost/cluster/internal/leadrule"
	"fencepost/cluster/internal/quota"
	"fencepost/fsm"
	"fencepost/internal/noroom"
	"fencepost/internal/peers"
)

// reporter works out this node's status, readiness and problems from the facts, and from the findings of the
// node's other parts. None of those parts reads the reporter.
type reporter struct {
	*facts
	quotas    *quota.Quotas
	copies    *copies.Guard
	addresses *addresses
	monitor   *peers.Monitor
	rule      *leadrule.Rule  // whether this node may lead
	files     *disk.LostFiles // whether files of the data directory were deleted

	resolveError atomic.Pointer[error]  // why one of the node's own host names is not usable yet; nil unless it waits for one
	whyNoCluster atomic.Pointer[string] // nil until it has asked its peers
}

// Status is what a node knows about itself and the cluster without asking other nodes.
type Status struct {
	Name      string
	ID        string // the Raft id, which is created with the data directory
	ClusterID string // "" until the node belongs to a cluster
	IsLeader  bool   // according to this node's Raft; only a linearizable read proves it
	LeaderURL string // http(s)://host:port of the leader; "" if unknown
	LeaderID  string
	Term      uint64
	Index     uint64 // public index of the last entry applied here
	ClockMS   uint64 // the cluster clock after that entry
	// LastContact is how long ago this node heard from the leader; 0 on the leader.
	LastContact time.Duration
	Watchers    int // watches that are open on this node
	// Removed is true if this node was removed from its cluster. It then answers nothing from its data, and must
	// be wiped to join again.
	Removed bool
	// ReplacedBy is the id of the new cluster, if a recovery has replaced this node's cluster. The node then
	// answers nothing from its data until it restarts, and Ready says why.
	ReplacedBy string
}

// Member describes a node of the cluster, as the node that lists the members sees it.
type Member struct {
	Name, ID, RaftAddr, HTTPAddr, Version string
	Voter, Leader, Healthy                bool
	// Unfit is true if the member should not lead: it says so itself, its certificate is refused, or its member list
	// may differ from the leader's. In the first two cases, Healthy is false too.
	Unfit        bool
	AppliedIndex uint64        // a public index; 0 if unknown
	LastContact  time.Duration // how long ago the member heard from the leader
	Permissions  string        // its Config.Permissions; "" if it has none, or they are unknown
	Condition    *Condition    // its use of each limit, and the state of its files; nil if unknown
	Problem      string        // human-readable, such as that a copy of it runs; "" if none is known
}

// Reply is the result of a proposal.
type Reply[T any] struct {
	Outcome T
	// Index is the public index of the entry that this reply is based on.
	Index uint64
	// Waited is the time from the request's arrival until this node stamped that entry with the cluster clock. The
	// outcome's ExpiresInMs counts from that stamp. So a lease lasts at least Waited plus ExpiresInMs, counted from
	// when the client sent the request (P7).
	Waited time.Duration
	// Claim is set if a grant from the queue goes to a forwarding node, and has not been delivered yet. Otherwise it
	// is 0. That node must pass it to Node.Claim before it answers its client, or the leader cancels the grant.
	Claim uint64
	// Key is the idempotency key of a write, which the node may have generated. It is set along with
	// ErrOutcomeUnknown, so that the client can retry under that key.
	Key string
}

// ReadInfo says how current the state was that a read saw.
type ReadInfo struct {
	Index uint64 // the public index of the last entry that the state included
	// Lag is set for a stale read. It is the time since this node last had everything that the leader had
	// committed, or 10^12 ms if that has not been so since the node started.
	Lag time.Duration
}

// Status returns what this node knows without asking other nodes. It is cheap enough to be called for every
// request.
func (n *Node) Status() Status { return n.report.Status() }

func (rp *reporter) Status() Status {
	s := rp.status()
	if !s.IsLeader && s.LeaderID != "" {
		// If the leader's recorded URL does not answer, the monitor may have found another that does.
		s.LeaderURL = cmp.Or(rp.monitor.LeaderURL(s.LeaderID, s.Term), rp.recordedURL(s.LeaderID))
	}
	return s
}

// conditionWithProblems returns the node's Condition, with the problems that an operator has to repair.
func (rp *reporter) conditionWithProblems() *Condition {
	c := &Condition{Limits: rp.quotas.Usages(), Files: rp.cfg.reloadedFiles(), Room: rp.quotas.Room()}
	if full := rp.life.Member().DiskError(); full != nil {
		state, remedy := noroom.Describe(full) // state is a phrase such as "is full"
		c.Problems = append(c.Problems, "its disk "+state+", so its log can't grow. "+remedy)
	}
	for _, cert := range rp.cfg.certificates() {
		c.Problems = append(c.Problems, cert.Endings()...) // warnings about certificates that expire
	}
	if problem := rp.clockProblem(); problem != "" {
		c.Problems = append(c.Problems, problem)
	}
	return c
}

// startProblems explains why this node has no cluster yet. It returns nil once the node runs Raft, or was
// removed.
func (rp *reporter) startProblems() (problems []string) {
	if rp.life.Member() != nil || rp.life.Removed() {
		return nil
	}
	if why := rp.resolveError.Load(); why != nil {
		problems = append(problems, fmt.Sprintf("waiting for a name to resolve (%v). Check its spelling and your DNS", *why))
	} else if why := rp.whyNoCluster.Load(); why != nil {
		problems = append(problems, *why)
	}
	return append(problems, rp.conditionWithProblems().Problems...)
}

// Live is the liveness check: it returns an error if this process should be restarted. A removed node passes it,
// because a restart would not help. It fails only the readiness check.
func (n *Node) Live() error {
	if n.machine.Failed.Load() {
		return errors.New("an entry of the log could not be applied")
	}
	return nil
}

// Ready is the readiness check. It returns nil if this node is a fully working member, and otherwise the reason
// why not: for example, it has no vote, knows no leader, or is far behind.
func (n *Node) Ready() error { return n.report.Ready() }

func (rp *reporter) Ready() error {
	mb := rp.life.Member()
	clockProblem := rp.clockProblem()
	switch s := rp.Status(); {
	case rp.life.Closing():
		return ErrShuttingDown
	case rp.life.Stopped():
		return rp.life.WhyStopped()
	case mb == nil:
		if why := rp.resolveError.Load(); why != nil {
			return fmt.Errorf("waiting for a name to resolve: %w", *why)
		}
		return errors.New("not a member of a cluster yet")
	case rp.copies.Abstains() != nil: // this node is a copy
		return rp.copies.Abstains()
	case clockProblem != "":
		return errors.New(clockProblem)
	case rp.addresses.refusal() != "": // the leader refuses to record its addresses
		return errors.New("not registered with the others: " + rp.addresses.refusal())
	case !mb.Votes(rp.identity.Get().ID):
		// An operator who replaces nodes one by one, and waits for each to be ready, must not lose the majority.
		return errors.New("a member without a vote yet")
	// The node's member record is missing or outdated. A simulated node, which has no data directory, needs none.
	case rp.identity.Dir != nil && !rp.machine.HasRecord(rp.cfg.ownRecord(rp.identity.Get())):
		if s.LeaderID == "" { // it can't register without a leader
			return errors.New("no leader is known")
		}
		return errors.New("not registered with the others yet")
	case mb.Store.Full() != nil:
		return fmt.Errorf("no room on the disk for the log: %w", noroom.Explain(mb.Store.Full()))
	case rp.cfg.certificateError() != nil:
		return rp.cfg.certificateError()
	case s.LeaderURL == "":
		return errors.New("no leader is known")
	case s.IsLeader && rp.lead.ready.term() == 0:
		return errors.New("leading, but not caught up yet")
	case s.IsLeader && rp.clockIsStopped():
		return errors.New("the cluster clock stands still: nothing commits")
	case !s.IsLeader && s.LastContact > 3*rp.cfg.Heartbeat:
		return fmt.Errorf("the leader was last heard of %s ago", s.LastContact.Round(time.Millisecond))
	case !rp.caughtUp():
		return ErrCatchingUp
	}
	const maxEntriesBehind = 10_000
	if behind := mb.EntriesBehind(); behind > maxEntriesBehind {
		return fmt.Errorf("%d entries behind", behind)
	}
	return nil
}

// clockIsStopped reports whether the cluster clock has stopped although something has a deadline. The clock stops
// when this leader has seen no commit for clock.Standstill.
func (rp *reporter) clockIsStopped() bool {
	r := rp.lead.clockReading.Load() // the clock at the last commit; nil unless this node leads
	hasDeadline := false
	rp.machine.View(func(s *fsm.State) { hasDeadline = s.HasDeadline() })
	return hasDeadline && r != nil && r.Age() > clock.Standstill
}
