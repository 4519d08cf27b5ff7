package cluster

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"fencepost/cluster/certs"
	"fencepost/cluster/datadir"
	"fencepost/cluster/internal/machine"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// self is what a node knows of itself. All its parts share it.
type self struct {
	cfg     Config
	log     hclog.Logger
	metrics *metrics
	machine *machine.Machine
	started time.Time
	headroom

	member  atomic.Pointer[member] // nil until it is of a cluster
	removed atomic.Bool            // the cluster does not have it any more, for good
	closing atomic.Bool            // no new work
	closed  context.Context

	replayed   atomic.Bool           // see caughtUp
	unresolved atomic.Pointer[error] // why it waits for a name of its own; nil: it doesn't

	dir  *datadir.Dir // nil in simulations
	idMu sync.Mutex   // guards id
	id   datadir.Identity
}

// headroom is what a node keeps track of to say how full it is.
type headroom struct {
	memory        memoryBaseline
	refusedValue  atomic.Pointer[refusedValue] // nil: none so far
	diskFreeBytes atomic.Pointer[uint64]       // nil: unknown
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
}

// Member is a node of the cluster as the leader sees it.
type Member struct {
	Name, ID, RaftAddr, HTTPAddr, Version string
	Voter, Leader, Healthy                bool
	Unfit                                 bool   // it should not lead, as it says or its certificate shows; not healthy then
	AppliedIndex                          uint64 // public; 0: unknown
	LastContact                           time.Duration
	Permissions                           string     // as in Config; "": none, or unknown
	Condition                             *Condition // nil: unknown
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
	Lag   time.Duration // of a stale read: time since this node last heard from the leader
}

// Status is what this node knows without asking anybody. It is cheap: every
// request looks at it.
func (n *self) Status() Status {
	id := n.identity()
	s := Status{Name: id.Name, ID: id.ID, ClusterID: id.ClusterID, Index: n.machine.Index.Load(), ClockMS: n.machine.Clock.Load(), Watchers: n.machine.Feed.Watchers()}
	mb := n.member.Load()
	if s.Removed = n.removed.Load(); s.Removed {
		s.LastContact = time.Since(n.started)
		return s
	}
	if mb == nil {
		s.LastContact = time.Since(n.started)
		return s
	}
	s.IsLeader = mb.raft.State() == raft.Leader
	s.Term = mb.raft.CurrentTerm()
	if s.IsLeader {
		s.LeaderID, s.LeaderURL = s.ID, n.cfg.httpURL()
		return s
	}
	_, leader := mb.raft.LeaderWithID()
	s.LeaderID = string(leader)
	for _, m := range n.machine.Members() {
		if m.Id == s.LeaderID {
			s.LeaderURL = n.cfg.url(m.HttpAddr)
		}
	}
	last := mb.raft.LastContact()
	if last.IsZero() {
		last = n.started // not heard of since this node started
	}
	s.LastContact = time.Since(last)
	return s
}

// Live says why this process should be restarted, if it should. A node that was removed
// would come back as it is, so it is not ready, and live.
func (n *self) Live() error {
	if n.machine.Failed.Load() {
		return errors.New("an entry of the log could not be applied")
	}
	return nil
}

// health follows what Raft observes of the other nodes.
type health struct {
	events   chan raft.Observation
	observer *raft.Observer

	mu     sync.Mutex // guards silent
	silent map[raft.ServerID]bool
}

func watchHealth(r *raft.Raft) *health {
	h := &health{events: make(chan raft.Observation, 64), silent: map[raft.ServerID]bool{}}
	h.observer = raft.NewObserver(h.events, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.FailedHeartbeatObservation, raft.ResumedHeartbeatObservation, raft.LeaderObservation:
			return true
		}
		return false
	})
	r.RegisterObserver(h.observer)
	return h
}

func (h *health) run(ctx context.Context, leaderChanged func()) {
	for {
		select {
		case <-ctx.Done():
			return
		case o := <-h.events:
			h.mu.Lock()
			switch e := o.Data.(type) {
			case raft.FailedHeartbeatObservation:
				h.silent[e.PeerID] = true
			case raft.ResumedHeartbeatObservation:
				delete(h.silent, e.PeerID)
			case raft.LeaderObservation:
				h.silent = map[raft.ServerID]bool{}
				if e.LeaderID != "" {
					leaderChanged()
				}
			}
			h.mu.Unlock()
		}
	}
}

// healthy says that this leader's heartbeats to the node do not fail.
func (h *health) healthy(id string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.silent[raft.ServerID(id)]
}

func (h *health) stop(r *raft.Raft) { r.DeregisterObserver(h.observer) }

// leadsNode says that this node leads in a term, and the other one is a member.
func (n *self) leadsNode(term uint64, other raft.ServerID) bool {
	mb := n.member.Load()
	if mb == nil || mb.raft.State() != raft.Leader || mb.raft.CurrentTerm() != term {
		return false
	}
	_, ok := mb.server(string(other))
	return ok
}

// leaderName is the name of the node that leads, as far as this one knows.
func (n *self) leaderName() string {
	id := n.Status().LeaderID
	for _, m := range n.machine.Members() {
		if m.Id == id {
			return m.Name
		}
	}
	return ""
}

func (n *self) knowsLeader() bool {
	mb := n.member.Load()
	if mb == nil || n.removed.Load() {
		return false
	}
	_, id := mb.raft.LeaderWithID()
	return id != ""
}

// look reads the state that is applied here, which may be old.
func (n *self) look(see func(*fsm.State)) ReadInfo {
	var info ReadInfo
	n.machine.View(func(s *fsm.State) {
		info.Index = s.Index()
		see(s)
	})
	return info
}

// knowsRestore says that this node has applied the outcome of a restore under this request's key.
func (n *self) knowsRestore(id *fsmpb.Request) (was bool) {
	n.machine.View(func(s *fsm.State) { was = s.Remembers("", id) })
	return was
}

// registered says that the state has this node as it is.
func (n *self) registered() (right bool) {
	n.machine.View(func(s *fsm.State) { right = recorded(s, n.ownRecord()) })
	return right
}

// wasMember says that this node has been a member: its log has entries, and only members get any.
// Raft's configuration cannot tell, since the last one that a removed node gets is without it.
func (n *self) wasMember() bool {
	mb := n.member.Load()
	return mb != nil && mb.raft.LastIndex() > 0
}

// logRemoved says in the log what to do with a node that was removed.
func (n *self) logRemoved() {
	id := n.identity()
	n.log.Error("this node was removed from its cluster and takes no part in it any more: "+
		"stop it, or wipe its data directory, and it joins again as a new member", "cluster", id.ClusterID, "name", id.Name, "id", id.ID)
}

// ownRecord is this node as it wants to be recorded.
func (n *self) ownRecord() *fsmpb.Node {
	id := n.identity()
	return &fsmpb.Node{
		Name: id.Name, Id: id.ID, RaftAddr: n.cfg.advertiseRaft(), HttpAddr: n.cfg.HTTPAddr,
		Voter: true, Version: n.cfg.Version, Understands: fsm.Understands,
	}
}

// certificates are those that this node has.
func (n *self) certificates() (list []*certs.Source) {
	for _, c := range []*certs.Source{n.cfg.RaftTLS, n.cfg.HTTPTLS} {
		if c != nil {
			list = append(list, c)
		}
	}
	return list
}

// certificateError says that one of the node's certificates has expired, or is about to.
func (n *self) certificateError() error {
	for _, c := range n.certificates() {
		if err := c.Over(); err != nil {
			return err
		}
	}
	return nil
}

// identity is who this node is.
func (n *self) identity() datadir.Identity {
	n.idMu.Lock()
	defer n.idMu.Unlock()
	return n.id
}

// become changes the node's identity, on disk first.
func (n *self) become(id datadir.Identity) error {
	if n.dir != nil {
		if err := n.dir.Save(id); err != nil {
			return err
		}
	}
	n.idMu.Lock()
	defer n.idMu.Unlock()
	n.id = id
	return nil
}

// broken ends the process, since this replica must not go on.
func (n *self) broken(err error) {
	n.log.Error("this replica cannot continue", "error", err)
	n.cfg.Exit(err.Error())
}
