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
	// memberChangeTimeout bounds a removal or a transfer of leadership. Without it, a change that waits for a missing
	// majority would block all other changes.
	memberChangeTimeout = 10 * time.Second
	// maxHandOvers bounds the hand-overs of a leader that is to be removed, in case it keeps being elected again.
	maxHandOvers = 3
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
	// Problems explains why this node has no leader, and what to do about it.
	Problems() []string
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

// Join adds a node to the cluster. If the node says that it is a member already, Join corrects its member record.
func (m *Members) Join(ctx context.Context, c *Caller, a Attempt, req *wire.JoinRequest) (r Result[*wire.Joined], err error) {
	if err := cmp.Or(
		c.NodeOrAdmin(), m.Limits.CheckName("name", req.Name), checkID("id", req.ID), checkAddress("raft_addr", req.RaftAddr), checkAddress("http_addr", req.HTTPAddr),
		checkIDLength("cluster_id", req.ClusterID), checkIDLength("version", req.Version), a.NeedLeader(),
	); err != nil {
		return r, err
	}
	if self := m.Node.Status().ClusterID; req.ClusterID != "" && req.ClusterID != self {
		return r, problem.New(wire.CodeWrongCluster, "this is cluster "+self)
	}
	join := m.Node.Join
	if req.Member { // the node says that it is a member already
		join = m.Node.Correct
	}
	// Understands is the newest version of the log format that the node supports.
	err = join(ctx, &fsmpb.Node{Name: req.Name, Id: req.ID, RaftAddr: req.RaftAddr, HttpAddr: req.HTTPAddr, Voter: req.Voter, Version: req.Version, Understands: req.Understands})
	r.Index, r.Value = m.Node.Status().Index, &wire.Joined{Joined: true}
	return r, err
}

// Remove ends a membership. A leader that is to be removed hands over, and returns
// cluster.ErrHandedOver: the request has to go on to its successor.
func (m *Members) Remove(ctx context.Context, c *Caller, a Attempt, name string, force bool) (r Result[*wire.MemberRemoved], err error) {
	if err := cmp.Or(c.Admin(), a.NeedLeader()); err != nil {
		return r, err
	}
	ctx, cancel := context.WithTimeout(ctx, memberChangeTimeout)
	defer cancel()
	for range maxHandOvers {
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
	ctx, cancel := context.WithTimeout(ctx, memberChangeTimeout)
	defer cancel()
	leader, err := m.Node.Transfer(ctx, orZero(to))
	r.Index, r.Value = m.Node.Status().Index, &wire.Transferred{Leader: leader}
	return r, err
}

func checkID(field, id string) error {
	if id == "" {
		return problem.Invalid(field, "is required")
	}
	return checkIDLength(field, id)
}

func checkIDLength(field, s string) error {
	return CheckLength(field, s, maxIDBytes)
}

func checkAddress(field, s string) error {
	if host, port, err := net.SplitHostPort(s); err != nil || host == "" || port == "" {
		return problem.Invalid(field, "must be host:port")
	}
	return checkIDLength(field, s)
}

// Status is the cluster as this node sees it. ctx may ask for it without probes.
func (m *Members) Status(ctx context.Context, c *Caller, stale bool) (r Result[*wire.Cluster], err error) {
	if err := c.Known(); err != nil {
		return r, err
	}
	self := m.Node.Status()
	members, err := m.Node.Members(ctx)
	if err != nil {
		return r, err
	}
	status := &wire.Cluster{ClusterID: self.ClusterID, Term: self.Term, Removed: self.Removed, ReplacedBy: self.ReplacedBy, Nodes: make([]wire.Node, 0, len(members))}
	info, err := m.Node.Read(ctx, true, func(s *fsm.State) {
		status.ClockMS, status.Floor, status.FloorLease = s.ClockMS(), s.Floor(), nil
		status.Notes = append(stateNotes(s, time.Now()), diskNotes(members, s.Counts().DataBytes)...)
		// FloorLease is the held lease with the oldest token, which keeps the floor from rising. watermarks counts the
		// deleted keys whose watermarks must be kept meanwhile. Show the lease only to a caller that may read or
		// acquire it; "" means that the request names no lease itself.
		if l, watermarks := s.FloorLease(); l != nil && c.mayKnowLease(l.Name, "") {
			status.FloorLease = &wire.FloorLease{Name: l.Name, Token: l.Holders[0].Token, Watermarks: watermarks}
		}
	})
	// A node that was removed, or whose cluster was replaced by a recovery, may be unable to read its state. It still
	// answers, so that the client learns of the removal or replacement.
	if err != nil && !self.Removed && self.ReplacedBy == "" {
		return r, err
	}
	status.Index = info.Index
	status.Problems = m.Node.Problems()
	for _, n := range members {
		role := wire.RoleNonvoter
		if n.Voter {
			role = wire.RoleVoter
		}
		if n.Leader {
			status.Leader = n.Name
		}
		status.Nodes = append(status.Nodes, wire.Node{
			Name: n.Name, ID: n.ID, RaftAddr: n.RaftAddr, HTTPAddr: n.HTTPAddr, Role: role, Leader: n.Leader,
			Healthy: n.Healthy, AppliedIndex: n.AppliedIndex, LastContactMS: document.Milliseconds(n.LastContact), Version: n.Version,
			Permissions: n.Permissions,
		})
		// Add the member's problem, unless it is listed already as the reason why there is no leader. Clip makes append
		// copy the slice, which came from the node.
		if line := n.Name + ": " + n.Problem; n.Problem != "" && !slices.Contains(status.Problems, line) {
			status.Problems = append(slices.Clip(status.Problems), line)
		}
		if n.ID == self.ID {
			n.Condition = m.withUsages(n.Condition)
		}
		if n.Condition != nil {
			// Show the details to admins, and to callers that need no permissions.
			addCondition(status, n, c.unrestricted() || c.isAdmin())
		}
	}
	status.Problems = append(slices.Clip(status.Problems), conditionProblems(members)...) // those that members report themselves
	if c.isAdmin() {
		// These notes are about expiring auth tokens, and an unfinished rotation of the nodes' shared secret.
		status.Notes = append(status.Notes, permissionNotes(c.Authorizer.access.Policy(), time.Now())...)
	}
	return Result[*wire.Cluster]{Meta{Index: info.Index, Stale: stale, Lag: info.Lag}, status}, nil
}

// PeerStatus is for nodes that look for their cluster.
func (m *Members) PeerStatus() cluster.PeerStatus {
	s := m.Node.PeerStatus()
	s.Condition = m.withUsages(s.Condition)
	return s
}

// withUsages adds the API's limits to this node's condition.
func (m *Members) withUsages(c *cluster.Condition) *cluster.Condition {
	var condition cluster.Condition
	if c != nil {
		condition = *c
	}
	condition.Limits = m.WithStates(slices.Concat(condition.Limits, m.Usages()))
	return &condition
}

// addCondition adds to the status a member's limits, and the configuration files that it rejected when it tried to
// reload them. Only admins learn which client uses up a limit. Only they learn why a file was rejected, because a
// parser's error can quote the permissions file. Without permissions, every caller counts as an admin here.
func addCondition(status *wire.Cluster, m cluster.Member, admin bool) {
	adminOnly := func(text string) string {
		if admin {
			return text
		}
		return ""
	}
	for _, u := range m.Condition.Limits {
		// MaxNumber is the greatest integer that every JSON parser can represent.
		l := wire.Limit{Node: m.Name, Name: u.Name, Unit: u.Unit, Used: min(u.Used, wire.MaxNumber), Max: min(u.Max, wire.MaxNumber), Full: u.Full, By: adminOnly(u.By)}
		if u.Full || u.Max > 0 && float64(u.Used) >= 0.8*float64(u.Max) || u.WarnFrom > 0 && u.Used >= u.WarnFrom {
			l.Remedy = u.Remedy
		}
		status.Limits = append(status.Limits, l)
	}
	for _, f := range m.Condition.Files {
		if f.Rejected != "" {
			status.RejectedFiles = append(status.RejectedFiles, wire.RejectedFile{Node: m.Name, Use: f.Use, Reason: adminOnly(f.Rejected)})
		}
	}
}
