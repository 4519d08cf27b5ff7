package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"fencepost/cluster/internal/clock"
	"fencepost/cluster/internal/machine"
	"fencepost/fsm"
	"fencepost/internal/noroom"
	"fencepost/internal/peers"
)

// reporter says how a node is doing.
type reporter struct {
	cfg       *Config
	identity  *identity
	life      *lifecycle
	machine   *machine.Machine
	lead      *leadership
	condition func() *Condition
	started   time.Time
	copies    *copyGuard
	addresses *addresses
	monitor   *peers.Monitor
	rule      *eligibility
	files     *lostFiles

	replayed   atomic.Bool            // see caughtUp
	unresolved atomic.Pointer[error]  // why it waits for a name of its own; nil: it doesn't
	forming    atomic.Pointer[string] // why it has no cluster yet; nil: it has not asked its peers
}

// Status is what a node knows of itself and the cluster without asking anybody.
type Status struct {
	Name      string
	ID        string // Raft id, made with the data directory
	ClusterID string // "": not a member of a cluster yet
	IsLeader  bool   // by Raft's word on this node; a read is what proves it
	LeaderURL string // http(s)://host:port of the leader; "": unknown
	LeaderID  string
	Term      uint64
	Index     uint64 // public index of the last entry applied here
	ClockMS   uint64 // the cluster clock after it
	// LastContact is how long ago this node heard from the leader; 0 on the leader.
	LastContact time.Duration
	Watchers    int // watches that are open on this node
	// Removed says that the cluster does not have this node any more. It answers
	// nothing from its data, and must be wiped to join again.
	Removed bool
	// ReplacedBy is the id of the cluster that a recovery has put in the place of this node's. The node
	// then answers nothing from its data until it restarts, and Ready says why.
	ReplacedBy string
}

// Member is a node of the cluster as the leader sees it.
type Member struct {
	Name, ID, RaftAddr, HTTPAddr, Version string
	Voter, Leader, Healthy                bool
	Unfit                                 bool   // it should not lead, as it says or its certificate shows (not healthy then), or its member list may differ
	AppliedIndex                          uint64 // public; 0: unknown
	LastContact                           time.Duration
	Permissions                           string     // as in Config; "": none, or unknown
	Condition                             *Condition // nil: unknown
	Problem                               string     // for people: a copy of it runs, or an address is wrong; "": none is known
}

// Reply is the outcome of a proposal.
type Reply[T any] struct {
	Outcome T
	// Index is the public index of the entry that this reply rests on.
	Index uint64
	// Waited is how long this node had held the request when it stamped that
	// entry with the cluster clock (P7).
	Waited time.Duration
	// Claim is not 0 if a lease has to be claimed with it before the client is answered:
	// see Node.Claim.
	Claim uint64
	// Key is the Idempotency-Key of a write, which may have come without one. It is told with
	// ErrOutcomeUnknown.
	Key string
}

// ReadInfo says what a read saw.
type ReadInfo struct {
	Index uint64        // public index that it reflects
	Lag   time.Duration // of a stale read: time since this node last had all that the leader had committed; 10^12 ms if not since its start
}

// Status is what this node knows without asking anybody. It is cheap: every
// request looks at it.
func (n *Node) Status() Status { return n.report.Status() }

func (rp *reporter) Status() Status {
	id := rp.identity.get()
	s := Status{Name: id.Name, ID: id.ID, ClusterID: id.ClusterID, Index: rp.machine.Index.Load(), ClockMS: rp.machine.Clock.Load(), Watchers: rp.machine.Feed.Watchers()}
	mb := rp.life.member.Load()
	s.Removed = rp.life.removed.Load()
	if why := rp.life.replaced.Load(); why != nil {
		s.ReplacedBy = why.cluster
	}
	if s.Removed || s.ReplacedBy != "" || mb == nil {
		s.LastContact = time.Since(rp.started)
		return s
	}
	s.IsLeader = mb.raft.State() == raft.Leader
	s.Term = mb.raft.CurrentTerm()
	if s.IsLeader {
		s.LeaderID, s.LeaderURL = s.ID, rp.cfg.httpURL()
		return s
	}
	_, leader := mb.raft.LeaderWithID()
	s.LeaderID = string(leader)
	s.LeaderURL = cmp.Or(rp.monitor.LeaderURL(s.LeaderID, s.Term), rp.recordedURL(s.LeaderID))
	s.LastContact = time.Since(cmp.Or(mb.raft.LastContact(), rp.started)) // it may not have been heard of since then
	return s
}

// conditionWithProblems adds what an operator has to repair on this node.
func (rp *reporter) conditionWithProblems() *Condition {
	c := rp.condition()
	if full := rp.life.member.Load().diskError(); full != nil {
		state, remedy := noroom.Describe(full)
		c.Problems = append(c.Problems, "its disk "+state+", so its log can't grow. "+remedy)
	}
	for _, cert := range rp.cfg.certificates() {
		c.Problems = append(c.Problems, cert.Endings()...)
	}
	return c
}

// startProblems say why this node has no cluster yet.
func (rp *reporter) startProblems() (problems []string) {
	if rp.life.member.Load() != nil || rp.life.removed.Load() {
		return nil
	}
	if why := rp.unresolved.Load(); why != nil {
		problems = append(problems, fmt.Sprintf("waiting for a name to resolve (%v). Check its spelling and your DNS", *why))
	} else if why := rp.forming.Load(); why != nil {
		problems = append(problems, *why)
	}
	return append(problems, rp.conditionWithProblems().Problems...)
}

// Live says why this process should be restarted, if it should. A node that was removed
// would come back as it is, so it is not ready, and live.
func (n *Node) Live() error {
	if n.machine.Failed.Load() {
		return errors.New("an entry of the log could not be applied")
	}
	return nil
}

// ErrCatchingUp means that this node has not applied all that the cluster has committed.
var ErrCatchingUp = errors.New("this node is still catching up with the log")

// caughtUp reports whether this node has applied what was committed when it first heard from a
// leader after its start. Until then its state may be older than what it has served before.
func (rp *reporter) caughtUp() bool {
	if rp.replayed.Load() {
		return true
	}
	mb := rp.life.member.Load()
	if mb == nil {
		return false
	}
	own := mb.raft.CommitIndex() // counts if this node was the first leader that it knew
	first, _ := mb.transport.LeaderCommits()
	target := cmp.Or(first, own)
	if target == 0 || !rp.hasApplied(mb, target) {
		return false
	}
	rp.replayed.Store(true)
	return true
}

// unknownLag is the lag of a node that has not caught up since its start: about 32 years. Its state may be of any age.
const unknownLag = 1e12 * time.Millisecond

// lag is the time since this node last had all that the leader had committed.
func (rp *reporter) lag() time.Duration {
	current := rp.currentAt()
	if current.IsZero() {
		return unknownLag
	}
	return time.Since(current)
}

// currentAt is when this node last had all that the leader had committed; zero: not since its start.
func (rp *reporter) currentAt() time.Time {
	mb := rp.life.member.Load()
	if mb == nil {
		return time.Time{}
	}
	return mb.transport.CurrentAt(rp.lead.ready.term(), func(index uint64) bool { return rp.hasApplied(mb, index) })
}

// hasApplied reports whether the state has all commands up to a Raft index. Raft's own applied
// index also counts entries that are only queued for the state machine.
func (rp *reporter) hasApplied(mb *member, index uint64) bool {
	if mb.raft.AppliedIndex() < index {
		return false
	}
	for ; index > 0; index-- { // back to the last command: other entries don't reach the state
		applied := false
		rp.machine.View(func(s *fsm.State) { applied = s.PublicIndex(index) <= s.Index() })
		if applied {
			return true
		}
		var entry raft.Log
		if err := mb.store.GetLog(index, &entry); err != nil || entry.Type == raft.LogCommand {
			return errors.Is(err, raft.ErrLogNotFound) // then a snapshot covers it
		}
	}
	return true
}

// entriesBehind is how many committed entries this node has yet to receive or apply.
func (mb *member) entriesBehind() uint64 {
	_, latest := mb.transport.LeaderCommits()
	committed := max(latest, mb.raft.CommitIndex())
	return committed - min(committed, mb.raft.AppliedIndex())
}

// Ready says why this node does not do its part yet, or nil. It may have no vote, know no
// leader, or be far behind, for example.
func (n *Node) Ready() error { return n.report.Ready() }

func (rp *reporter) Ready() error {
	mb := rp.life.member.Load()
	switch s := rp.Status(); {
	case rp.life.closing.Load():
		return ErrShuttingDown
	case rp.life.stopped():
		return rp.life.whyStopped()
	case mb == nil:
		if why := rp.unresolved.Load(); why != nil {
			return fmt.Errorf("waiting for a name to resolve: %w", *why)
		}
		return errors.New("not a member of a cluster yet")
	case rp.copies.Abstains() != nil:
		return rp.copies.Abstains()
	case rp.addresses.refusal() != "":
		return errors.New("not registered with the others: " + rp.addresses.refusal())
	case !mb.votes(rp.identity.get().ID):
		// Whoever replaces nodes one after another by this must not lose the quorum.
		return errors.New("a member without a vote yet")
	case rp.identity.dir != nil && !registered(rp.machine, rp.cfg.ownRecord(rp.identity.get())): // else another does it, see OpenOn
		if s.LeaderID == "" { // without one it can't register
			return errors.New("no leader is known")
		}
		return errors.New("not registered with the others yet")
	case mb.store.Full() != nil:
		return fmt.Errorf("no room on the disk for the log: %w", noroom.Explain(mb.store.Full()))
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
	if behind := mb.entriesBehind(); behind > 10_000 {
		return fmt.Errorf("%d entries behind", behind)
	}
	return nil
}

// clockIsStopped reports whether the cluster clock has stopped although something has a deadline. The clock stops
// when this leader has seen no commit for two seconds (clock.Standstill).
func (rp *reporter) clockIsStopped() bool {
	r := rp.lead.reading.Load()
	hasDeadline := false
	rp.machine.View(func(s *fsm.State) { hasDeadline = s.HasDeadline() })
	return hasDeadline && r != nil && r.Age() > clock.Standstill
}
