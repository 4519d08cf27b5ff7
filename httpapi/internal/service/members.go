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

// This file serves the API's operations on the cluster itself. On a follower, Attempt.NeedLeader returns an error,
// which makes package httpapi forward the request to the leader.
//
// A member's condition (cluster.Condition) is its own report on its limits, configuration files and problems.

const (
	// memberChangeTimeout bounds a removal or a transfer of leadership. Without it, a change that waits for a missing
	// majority would block all other changes.
	memberChangeTimeout = 10 * time.Second
	// maxHandOvers bounds the hand-overs of a leader that is to be removed, in case it keeps being elected again.
	maxHandOvers = 3
	// maxIDBytes bounds the length of the id, cluster id, version and addresses of a node that joins.
	maxIDBytes = 256
)

// MemberNode is what Members needs of a node.
type MemberNode interface {
	Node
	// Members lists the cluster's members. A follower returns its own view of them.
	Members(ctx context.Context) ([]cluster.Member, error)
	// Join adds a node to the cluster.
	Join(ctx context.Context, n *fsmpb.Node) error
	// Correct is Join for a node that has been a member before. It only updates the node's member record, and never
	// adds a removed node again.
	Correct(ctx context.Context, n *fsmpb.Node) error
	// Remove removes a member. With force, it does so even if the remaining healthy voters are no majority. Like
	// Transfer, it works only on the leader. If the leader is asked to remove itself, it only hands over leadership,
	// and returns cluster.ErrHandedOver.
	Remove(ctx context.Context, name string, force bool) error
	// Transfer hands leadership over to the member named to, or to the most up-to-date voter if to is "".
	Transfer(ctx context.Context, to string) (leader string, err error)
	// PeerStatus returns what nodes report to each other, even before they have formed a cluster.
	PeerStatus() cluster.PeerStatus
	// Problems explains why this node has no leader, and what to do about it.
	Problems() []string
}

// Members provides the operations on the cluster itself: its membership, leadership and status. Its changes can safely
// be repeated, so they need no idempotency key.
type Members struct {
	Node   MemberNode
	Limits *Limits
	// Usages returns how much of the API's per-client limits is in use.
	Usages func() []cluster.Usage
	// WithStates returns a node's list of usages, extended by how close Terraform states are to their size limit.
	WithStates func([]cluster.Usage) []cluster.Usage
}

// Join adds a node to the cluster. If the node says that it is a member already, Join corrects its member record.
func (m *Members) Join(ctx context.Context, c *Caller, a Attempt, req *wire.JoinRequest) (r Result[*wire.Joined], err error) {
	if err := cmp.Or(
		c.RequireNodeOrAdmin(), m.Limits.CheckName("name", req.Name), checkID("id", req.ID), checkAddress("raft_addr", req.RaftAddr), checkAddress("http_addr", req.HTTPAddr),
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

// Remove removes a member. If that member is this node, the leader, it hands over leadership and returns
// cluster.ErrHandedOver. The caller must then forward the request to the new leader.
func (m *Members) Remove(ctx context.Context, c *Caller, a Attempt, name string, force bool) (r Result[*wire.MemberRemoved], err error) {
	if err := cmp.Or(c.RequireAdmin(), a.NeedLeader()); err != nil {
		return r, err
	}
	ctx, cancel := context.WithTimeout(ctx, memberChangeTimeout)
	defer cancel()
	for range maxHandOvers {
		err = m.Node.Remove(ctx, name, force)
		// Return the result, with one exception: if this node has handed over, but is the leader again, repeat the
		// removal.
		if status := m.Node.Status(); !errors.Is(err, cluster.ErrHandedOver) || !status.IsLeader {
			r.Index, r.Value = status.Index, &wire.MemberRemoved{Removed: true, Name: name}
			return r, err
		}
	}
	return r, problem.New(wire.CodeNoLeader, "leadership came back to the node that is to be removed")
}

// Transfer hands leadership over to the member named to. If to is nil, it picks the most up-to-date voter.
func (m *Members) Transfer(ctx context.Context, c *Caller, a Attempt, to *string) (r Result[*wire.Transferred], err error) {
	if err := cmp.Or(c.RequireAdmin(), m.Limits.checkOptionalName("to", to), a.NeedLeader()); err != nil {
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

// Status returns the status of the cluster, as this node sees it. It asks the other members for their health, unless
// ctx comes from cluster.WithoutProbes. It always reads this node's own state, without asking the leader. stale says
// whether the client asked for a stale read, and is only reported back in the result.
func (m *Members) Status(ctx context.Context, c *Caller, stale bool) (r Result[*wire.Cluster], err error) {
	if err := c.RequireAuthenticated(); err != nil {
		return r, err
	}
	self := m.Node.Status()
	members, err := m.Node.Members(ctx)
	if err != nil {
		return r, err
	}
	status := &wire.Cluster{ClusterID: self.ClusterID, Term: self.Term, Removed: self.Removed, ReplacedBy: self.ReplacedBy, Nodes: make([]wire.Node, 0, len(members))}
	// Notes are human-readable hints, such as about an old backup or a full disk.
	info, err := m.Node.Read(ctx, StaleRead, func(s *fsm.State) {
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
			countsAsAdmin := c.unrestricted() || c.isAdmin()
			addCondition(status, n, countsAsAdmin)
		}
	}
	status.Problems = append(slices.Clip(status.Problems), conditionProblems(members)...) // those that members report themselves
	if c.isAdmin() {
		// These notes are about expiring auth tokens, and an unfinished rotation of the nodes' shared secret.
		status.Notes = append(status.Notes, permissionNotes(c.Authorizer.access.Policy(), time.Now())...)
	}
	return Result[*wire.Cluster]{Meta{Index: info.Index, Stale: stale, Lag: info.Lag}, status}, nil
}

// PeerStatus returns this node's status for its peers, such as nodes that look for their cluster.
func (m *Members) PeerStatus() cluster.PeerStatus {
	s := m.Node.PeerStatus()
	s.Condition = m.withUsages(s.Condition)
	return s
}

// withUsages returns a copy of this node's condition, with the usage of the API's limits added. c may be nil.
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
		nearlyFull := u.Max > 0 && float64(u.Used) >= 0.8*float64(u.Max)
		reachedWarning := u.WarnFrom > 0 && u.Used >= u.WarnFrom
		if u.Full || nearlyFull || reachedWarning {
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
