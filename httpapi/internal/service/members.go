package service

import (
	"cmp"
	"context"
	"errors"
	"net"
	"strconv"
	"time"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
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
	if len(s) > maxIDBytes {
		return problem.Invalid(field, "must not be longer than "+strconv.Itoa(maxIDBytes)+" bytes")
	}
	return nil
}

func checkAddress(field, s string) error {
	if host, port, err := net.SplitHostPort(s); err != nil || host == "" || port == "" {
		return problem.Invalid(field, "must be host:port")
	}
	return checkLength(field, s)
}
