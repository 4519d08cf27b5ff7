package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// split is N28: two nodes are cut off from the other three. In every other hit the leader is
// one of the two, and must answer nothing, as in N6. Two hits cut all ports, the next two only Raft's.
type split struct {
	isolateLeader
	n int
}

func (a *split) land(ctx context.Context, c *cluster) (*landing, error) {
	l, err := c.leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	outvoted, how := a.n%2 == 0, drop{percent: 100, allPorts: a.n%4 < 2}
	a.n++
	order := append(shuffled(a.r, c.others(l.node)), l.node)
	if outvoted {
		slices.Reverse(order)
	}
	two, three := order[:2], order[2:]
	land, err := cutLinks(ctx, c, how, between(a.r, 2*time.Second, 6*time.Second), apart(two, three)...)
	if err != nil {
		return nil, err
	}
	land.what = fmt.Sprintf("split %s from %s on %s (%s led in term %d)", names(two), names(three), how.ports(), l.node.name, l.term)
	if outvoted {
		a.expectSuccessor(c, l, land)
	}
	return land, nil
}

// A shape is a partition.
type shape struct {
	what  string
	links []link
}

// partialShapes are partitions of a leader and four followers in which some nodes reach both
// sides. Each leaves three nodes that all reach each other.
func partialShapes(leader *node, f []*node) []shape {
	return []shape{
		{"the leader reaches one follower, which reaches everybody", both(leader, f[1:]...)},
		{"a follower is the only bridge between two pairs", apart([]*node{leader, f[0]}, f[2:])},
		{"the leader reaches only two followers, which do not reach each other", slices.Concat(both(leader, f[2:]...), both(f[0], f[1]))},
		{"the leader reaches one follower of the only majority, and the fifth node nobody", slices.Concat(both(leader, f[1:]...), both(f[3], f[:3]...))},
		{"two followers reach everybody but the leader", both(leader, f[:2]...)},
		{"the leader does not hear three followers, which hear it", oneWay(f[1:], []*node{leader})},
	}
}

// partialCuts is N29: one of partialShapes after the other.
type partialCuts struct {
	r *rand.Rand
	n int
}

func (a *partialCuts) land(ctx context.Context, c *cluster) (*landing, error) {
	l, err := c.leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	shapes := partialShapes(l.node, shuffled(a.r, c.others(l.node)))
	if a.n == 0 {
		a.n = a.r.IntN(len(shapes))
	}
	s, how := shapes[a.n%len(shapes)], drop{percent: 100, allPorts: a.r.IntN(2) == 0}
	a.n++
	land, err := cutLinks(ctx, c, how, between(a.r, 2*time.Second, 6*time.Second), s.links...)
	if err == nil {
		land.what = fmt.Sprintf("%s, on %s (%s led in term %d)", s.what, how.ports(), l.node.name, l.term)
	}
	return land, err
}
