package service

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

const (
	// membersBound is how long a change of the members may take. A majority that is
	// not there must not keep others from trying.
	membersBound = 10 * time.Second
	// handOvers is how often a removal may find that its node leads.
	handOvers = 3
	// maxIDBytes bounds the id and version of a node that joins.
	maxIDBytes = 256
)

// MemberNode is what Members needs of a node.
type MemberNode interface {
	Node
	// Members is a local view on a follower.
	Members(ctx context.Context) ([]cluster.Member, error)
	Join(ctx context.Context, n *fsmpb.Node) error
	// Correct is Join for a node that has been a member before.
	Correct(ctx context.Context, n *fsmpb.Node) error
	// Remove and Transfer are the leader's; a leader that removes itself only hands
	// over.
	Remove(ctx context.Context, name string, force bool) error
	Transfer(ctx context.Context, to string) (leader string, err error)
	// PeerStatus is what nodes tell each other before they are a cluster.
	PeerStatus() cluster.PeerStatus
}

// Members has the operations on the cluster itself. Its changes may be repeated freely, so they
// need no Idempotency-Key.
type Members struct {
	Node   MemberNode
	Limits *Limits
	Usages func() []cluster.Usage // of the API's limits for each client
	// WithStates adds what Terraform's states use to a node's limits.
	WithStates func([]cluster.Usage) []cluster.Usage
}

// Join makes a node a member, or corrects its record.
func (m *Members) Join(ctx context.Context, c *Caller, a Attempt, q *wire.JoinRequest) (r Result[*wire.Joined], err error) {
	if err := cmp.Or(
		c.NodeOrAdmin(), m.Limits.CheckName("name", q.Name), checkID("id", q.ID), checkAddress("raft_addr", q.RaftAddr), checkAddress("http_addr", q.HTTPAddr),
		checkLength("cluster_id", q.ClusterID), checkLength("version", q.Version), a.NeedLeader(),
	); err != nil {
		return r, err
	}
	if own := m.Node.Status().ClusterID; q.ClusterID != "" && q.ClusterID != own {
		return r, problem.New(wire.CodeWrongCluster, "this is cluster "+own)
	}
	join := m.Node.Join
	if q.Member {
		join = m.Node.Correct
	}
	err = join(ctx, &fsmpb.Node{Name: q.Name, Id: q.ID, RaftAddr: q.RaftAddr, HttpAddr: q.HTTPAddr, Voter: q.Voter, Version: q.Version, Understands: q.Understands})
	r.Index, r.Value = m.Node.Status().Index, &wire.Joined{Joined: true}
	return r, err
}

// Remove ends a membership. A leader that is to be removed hands over, and returns
// cluster.ErrHandedOver: the request has to go on to its successor.
func (m *Members) Remove(ctx context.Context, c *Caller, a Attempt, name string, force bool) (r Result[*wire.MemberRemoved], err error) {
	if err := cmp.Or(c.Admin(), a.NeedLeader()); err != nil {
		return r, err
	}
	ctx, cancel := context.WithTimeout(ctx, membersBound)
	defer cancel()
	for range handOvers {
		err = m.Node.Remove(ctx, name, force)
		if status := m.Node.Status(); !errors.Is(err, cluster.ErrHandedOver) || !status.IsLeader {
			r.Index, r.Value = status.Index, &wire.MemberRemoved{Removed: true, Name: name}
			return r, err
		}
	}
	return r, problem.New(wire.CodeNoLeader, "leadership came back to the node that is to be removed")
}

// Transfer hands leadership over; without a name, to the voter that is furthest.
func (m *Members) Transfer(ctx context.Context, c *Caller, a Attempt, to *string) (r Result[*wire.Transferred], err error) {
	if err := cmp.Or(c.Admin(), m.Limits.checkOptionalName("to", to), a.NeedLeader()); err != nil {
		return r, err
	}
	ctx, cancel := context.WithTimeout(ctx, membersBound)
	defer cancel()
	leader, err := m.Node.Transfer(ctx, orZero(to))
	r.Index, r.Value = m.Node.Status().Index, &wire.Transferred{Leader: leader}
	return r, err
}

func checkID(field, id string) error {
	if id == "" {
		return problem.Invalid(field, "is required")
	}
	return checkLength(field, id)
}

func checkLength(field, s string) error {
	return CheckLength(field, s, maxIDBytes)
}

func checkAddress(field, s string) error {
	if host, port, err := net.SplitHostPort(s); err != nil || host == "" || port == "" {
		return problem.Invalid(field, "must be host:port")
	}
	return checkLength(field, s)
}

// Status is the cluster as this node sees it. ctx may ask for it without probes.
func (m *Members) Status(ctx context.Context, c *Caller, stale bool) (r Result[*wire.Cluster], err error) {
	if err := c.Known(); err != nil {
		return r, err
	}
	own := m.Node.Status()
	members, err := m.Node.Members(ctx)
	if err != nil {
		return r, err
	}
	all := &wire.Cluster{ClusterID: own.ClusterID, Term: own.Term, Removed: own.Removed, ReplacedBy: own.ReplacedBy, Nodes: make([]wire.Node, 0, len(members))}
	info, err := m.Node.Read(ctx, true, func(s *fsm.State) {
		all.ClockMS, all.Floor, all.FloorLease = s.ClockMS(), s.Floor(), nil
		all.Notes = append(stateNotes(s, time.Now()), diskNotes(members, s.Counts().DataBytes)...)
		if l, watermarks := s.FloorLease(); l != nil && c.knows(l.Name, "") {
			all.FloorLease = &wire.FloorLease{Name: l.Name, Token: l.Holders[0].Token, Watermarks: watermarks}
		}
	})
	if err != nil && !own.Removed && own.ReplacedBy == "" { // then there is nothing to tell but that
		return r, err
	}
	all.Index = info.Index
	if node, ok := m.Node.(interface{ Problems() []string }); ok { // no part of MemberNode, which others may have implemented
		all.Problems = node.Problems()
	}
	for _, n := range members {
		role := wire.RoleNonvoter
		if n.Voter {
			role = wire.RoleVoter
		}
		if n.Leader {
			all.Leader = n.Name
		}
		all.Nodes = append(all.Nodes, wire.Node{
			Name: n.Name, ID: n.ID, RaftAddr: n.RaftAddr, HTTPAddr: n.HTTPAddr, Role: role, Leader: n.Leader,
			Healthy: n.Healthy, AppliedIndex: n.AppliedIndex, LastContactMS: document.Milliseconds(n.LastContact), Version: n.Version,
			Permissions: n.Permissions,
		})
		if line := n.Name + ": " + n.Problem; n.Problem != "" && !slices.Contains(all.Problems, line) { // it may also be why there is no leader
			all.Problems = append(slices.Clip(all.Problems), line)
		}
		if n.ID == own.ID {
			n.Condition = m.withUsages(n.Condition)
		}
		if n.Condition != nil {
			addCondition(all, n, c.unrestricted() || c.isAdmin())
		}
	}
	all.Problems = append(slices.Clip(all.Problems), conditionProblems(members)...)
	if c.isAdmin() {
		all.Notes = append(all.Notes, permissionNotes(c.Guard.access.Policy(), time.Now())...)
	}
	return Result[*wire.Cluster]{Meta{Index: info.Index, Stale: stale, Lag: info.Lag}, all}, nil
}

// PeerStatus is for nodes that look for their cluster.
func (m *Members) PeerStatus() cluster.PeerStatus {
	s := m.Node.PeerStatus()
	s.Condition = m.withUsages(s.Condition)
	return s
}

// withUsages adds the API's limits to this node's condition.
func (m *Members) withUsages(c *cluster.Condition) *cluster.Condition {
	var all cluster.Condition
	if c != nil {
		all = *c
	}
	all.Limits = m.WithStates(slices.Concat(all.Limits, m.Usages()))
	return &all
}

// addCondition adds a member's limits and rejected files to the status. Only admins get names and
// reasons: a parser's error can quote the permissions file.
func addCondition(to *wire.Cluster, m cluster.Member, admin bool) {
	private := func(text string) string {
		if admin {
			return text
		}
		return ""
	}
	for _, u := range m.Condition.Limits {
		l := wire.Limit{Node: m.Name, Name: u.Name, Unit: u.Unit, Used: min(u.Used, wire.MaxNumber), Max: min(u.Max, wire.MaxNumber), Full: u.Full, By: private(u.By)}
		if u.Full || u.Max > 0 && float64(u.Used) >= 0.8*float64(u.Max) || u.WarnFrom > 0 && u.Used >= u.WarnFrom {
			l.Remedy = u.Remedy
		}
		to.Limits = append(to.Limits, l)
	}
	for _, f := range m.Condition.Files {
		if f.Rejected != "" {
			to.RejectedFiles = append(to.RejectedFiles, wire.RejectedFile{Node: m.Name, Use: f.Use, Reason: private(f.Rejected)})
		}
	}
}
