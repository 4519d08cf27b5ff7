package service

import (
	"context"
	"slices"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/httpapi/internal/document"
	"fencepost/httpapi/wire"
)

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
	all := &wire.Cluster{ClusterID: own.ClusterID, Term: own.Term, Removed: own.Removed, Nodes: make([]wire.Node, 0, len(members))}
	info, err := m.Node.Read(ctx, true, func(s *fsm.State) {
		all.ClockMS, all.Floor, all.FloorLease = s.ClockMS(), s.Floor(), nil
		if l, watermarks := s.FloorLease(); l != nil && c.knows(l.Name, "") {
			all.FloorLease = &wire.FloorLease{Name: l.Name, Token: l.Holders[0].Token, Watermarks: watermarks}
		}
	})
	if err != nil && !own.Removed { // then there is nothing to tell but that
		return r, err
	}
	all.Index = info.Index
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
		if n.ID == own.ID {
			n.Condition = m.withUsages(n.Condition)
		}
		if n.Condition != nil {
			addCondition(all, n, c.unrestricted() || c.isAdmin())
		}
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
	all.Limits = slices.Concat(all.Limits, m.Usages())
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
		if u.Full || u.Max > 0 && float64(u.Used) >= 0.8*float64(u.Max) {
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
