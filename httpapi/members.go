package httpapi

import (
	"cmp"
	"net"
	"strconv"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/wire"
)

// maxIDBytes bounds the id and version of a node that joins.
const maxIDBytes = 256

// cluster answers GET /v1/cluster. A node that knows no leader tells what it
// knows itself: it is then that an operator asks.
func (x *exchange) cluster() {
	local := x.query.stale || x.status.LeaderURL == "" && !x.forwarded()
	if !local && x.elsewhere(false) {
		return
	}
	ctx := x.r.Context()
	// Every client in use asks for the members. Waiting for a dead peer, they would fill admission control.
	if x.r.Header.Get(wire.HeaderPrefer) == wire.PreferMinimal {
		ctx = cluster.WithoutProbes(ctx)
	}
	members, err := x.h.node.Members(ctx)
	if err != nil {
		x.failed(err, false)
		return
	}
	c := wire.Cluster{ClusterID: x.status.ClusterID, Term: x.status.Term, Removed: x.status.Removed, Nodes: make([]wire.Node, 0, len(members))}
	info, err := x.h.node.Read(x.r.Context(), true, func(s *fsm.State) {
		c.ClockMS, c.Floor, c.FloorLease = s.ClockMS(), s.Floor(), nil
		if l, watermarks := s.FloorLease(); l != nil && x.knows(l.Name) {
			c.FloorLease = &wire.FloorLease{Name: l.Name, Token: l.Holders[0].Token, Watermarks: watermarks}
		}
	})
	if err != nil && !x.status.Removed { // then there is nothing to tell but that
		x.failed(err, false)
		return
	}
	x.noteRead(info)
	c.Index = info.Index
	for _, m := range members {
		role := wire.RoleNonvoter
		if m.Voter {
			role = wire.RoleVoter
		}
		if m.Leader {
			c.Leader = m.Name
		}
		c.Nodes = append(c.Nodes, wire.Node{
			Name: m.Name, ID: m.ID, RaftAddr: m.RaftAddr, HTTPAddr: m.HTTPAddr, Role: role, Leader: m.Leader,
			Healthy: m.Healthy, AppliedIndex: m.AppliedIndex, LastContactMS: milliseconds(m.LastContact), Version: m.Version,
			Permissions: m.Permissions,
		})
		x.addCondition(&c, m)
	}
	x.ok(c)
}

// join answers POST /v1/cluster/members. It may be repeated freely, so it needs
// no memory of its Idempotency-Key.
func (x *exchange) join() {
	if !x.readUnusedKey() || !x.readJSON() {
		return
	}
	q, e := x.h.limits.decodeJoin(x.body)
	if !x.valid(e) || x.elsewhere(true) {
		return
	}
	if q.ClusterID != "" && q.ClusterID != x.status.ClusterID {
		x.refuse(wire.CodeWrongCluster, "this is cluster "+x.status.ClusterID)
		return
	}
	join := x.h.node.Join
	if q.Member {
		join = x.h.node.Correct
	}
	n := &fsmpb.Node{Name: q.Name, Id: q.ID, RaftAddr: q.RaftAddr, HttpAddr: q.HTTPAddr, Voter: q.Voter, Version: q.Version, Understands: q.Understands}
	if err := join(x.r.Context(), n); err != nil {
		x.failed(err, true)
		return
	}
	x.setIndex(x.h.node.Status().Index)
	x.ok(wire.Joined{Joined: true})
}

func (l *Limits) decodeJoin(body []byte) (*wire.JoinRequest, *invalidField) {
	q := &wire.JoinRequest{Voter: true}
	if e := decode(body, q); e != nil {
		return q, e
	}
	return q, cmp.Or(
		l.checkName("name", q.Name), checkID("id", q.ID), checkAddress("raft_addr", q.RaftAddr), checkAddress("http_addr", q.HTTPAddr),
		checkLength("cluster_id", q.ClusterID), checkLength("version", q.Version),
	)
}

func checkID(field, id string) *invalidField {
	if id == "" {
		return &invalidField{field, "is required"}
	}
	return checkLength(field, id)
}

func checkLength(field, s string) *invalidField {
	if len(s) > maxIDBytes {
		return &invalidField{field, "must not be longer than " + strconv.Itoa(maxIDBytes) + " bytes"}
	}
	return nil
}

func checkAddress(field, s string) *invalidField {
	if host, port, err := net.SplitHostPort(s); err != nil || host == "" || port == "" {
		return &invalidField{field, "must be host:port"}
	}
	return checkLength(field, s)
}

// formation answers GET /v1/cluster/formation, for nodes that look for their
// cluster.
func (x *exchange) formation() {
	s := x.h.node.PeerStatus()
	s.Condition = x.h.withClientUsages(s.Condition)
	x.ok(s)
}
