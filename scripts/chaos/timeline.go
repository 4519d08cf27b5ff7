package main

import (
	"math"
	"math/bits"
	"slices"
	"sync"
)

// An impairment is a time in which some nodes or links cannot be counted on. Instants are on
// the recorder's clock.
type impairment struct {
	from, to int64
	nodes    []*node
	links    []link
}

// ongoing is the end of an impairment that has not ended yet.
const ongoing = math.MaxInt64

// A timeline records all impairments of a cluster. It knows only what was done to the
// cluster, never what the nodes say about their health.
type timeline struct {
	nodes []*node
	now   func() int64

	mu  sync.Mutex // guards all
	all []impairment
}

// impairNodes counts the nodes as unhealthy until end is called.
func (t *timeline) impairNodes(nodes ...*node) (end func()) {
	endAt := t.add(impairment{from: t.now(), nodes: nodes})
	return func() { endAt(t.now()) }
}

// impairLinks counts the links as broken until end is called, and then for as long again: TCP
// doubles its retransmission timeout, so a connection may need that long to notice.
func (t *timeline) impairLinks(links ...link) (end func()) {
	from := t.now()
	endAt := t.add(impairment{from: from, links: links})
	return func() { endAt(2*t.now() - from) }
}

func (t *timeline) add(m impairment) (endAt func(int64)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := len(t.all)
	m.to = ongoing
	t.all = append(t.all, m)
	return func(at int64) {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.all[i].to = min(t.all[i].to, at)
	}
}

// recovered ends all impairments: every node was seen to be in touch with the leader.
func (t *timeline) recovered() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range t.all {
		t.all[i].to = min(t.all[i].to, t.now())
	}
}

func (t *timeline) impairments() []impairment {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.all)
}

// quorum is the size of a majority.
func quorum(nodes int) int { return nodes/2 + 1 }

// majorityAt reports whether a majority of the nodes is healthy at an instant, with working
// links in both directions between every two of them.
func (t *timeline) majorityAt(at int64) bool {
	bit := func(n *node) uint { return 1 << slices.Index(t.nodes, n) }
	var broken []uint // sets of nodes that a majority must not contain
	for _, m := range t.impairments() {
		if at < m.from || at >= m.to {
			continue
		}
		for _, n := range m.nodes {
			broken = append(broken, bit(n))
		}
		for _, l := range m.links {
			broken = append(broken, bit(l.from)|bit(l.to))
		}
	}
	for set := range uint(1) << len(t.nodes) {
		if bits.OnesCount(set) == quorum(len(t.nodes)) && !slices.ContainsFunc(broken, func(b uint) bool { return set&b == b }) {
			return true
		}
	}
	return false
}

// A span is a time on the recorder's clock.
type span struct{ from, to int64 }

// majorities are the parts of a span in which a connected, healthy majority exists. A new
// impairment starts a new part, because it may cost another election.
func (t *timeline) majorities(within span) (parts []span) {
	edges, begins := []int64{within.from, within.to}, make(map[int64]bool)
	for _, m := range t.impairments() {
		edges, begins[m.from] = append(edges, m.from, m.to), true
	}
	edges = slices.DeleteFunc(edges, func(at int64) bool { return at < within.from || at > within.to })
	slices.Sort(edges)
	edges = slices.Compact(edges)
	for i := 1; i < len(edges); i++ {
		from, to := edges[i-1], edges[i]
		switch last := len(parts) - 1; {
		case !t.majorityAt(from):
		case last >= 0 && parts[last].to == from && !begins[from]:
			parts[last].to = to
		default:
			parts = append(parts, span{from, to})
		}
	}
	return parts
}
