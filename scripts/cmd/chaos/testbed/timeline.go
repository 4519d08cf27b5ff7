//go:build linux

package testbed

import (
	"math"
	"math/bits"
	"slices"
	"sync"
)

// An Impairment is a time in which some nodes or links cannot be counted on. Instants are on
// the recorder's clock.
type Impairment struct {
	From, to int64
	Nodes    []*Node
	links    []Link
}

// ongoing is the end of an impairment that has not ended yet.
const ongoing = math.MaxInt64

// A Timeline records all impairments of a cluster. It knows only what was done to the
// cluster, never what the nodes say about their health.
type Timeline struct {
	Nodes []*Node
	Now   func() int64

	mu  sync.Mutex // guards all
	all []Impairment
}

// ImpairNodes counts the nodes as unhealthy until end is called.
func (t *Timeline) ImpairNodes(nodes ...*Node) (end func()) {
	endAt := t.Add(Impairment{From: t.Now(), Nodes: nodes})
	return func() { endAt(t.Now()) }
}

// ImpairLinks counts the links as broken until end is called, and then for as long again: TCP
// doubles its retransmission timeout, so a connection may need that long to notice.
func (t *Timeline) ImpairLinks(links ...Link) (end func()) {
	from := t.Now()
	endAt := t.Add(Impairment{From: from, links: links})
	return func() { endAt(2*t.Now() - from) }
}

func (t *Timeline) Add(m Impairment) (endAt func(int64)) {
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

// Recovered ends all impairments: every node was seen to be in touch with the leader.
func (t *Timeline) Recovered() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range t.all {
		t.all[i].to = min(t.all[i].to, t.Now())
	}
}

func (t *Timeline) impairments() []Impairment {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.all)
}

// Quorum is the size of a majority.
func Quorum(nodes int) int { return nodes/2 + 1 }

// MajorityAt reports whether a majority of the nodes is healthy at an instant, with working
// links in both directions between every two of them.
func (t *Timeline) MajorityAt(at int64) bool {
	bit := func(n *Node) uint { return 1 << slices.Index(t.Nodes, n) }
	var broken []uint // sets of nodes that a majority must not contain
	for _, m := range t.impairments() {
		if at < m.From || at >= m.to {
			continue
		}
		for _, n := range m.Nodes {
			broken = append(broken, bit(n))
		}
		for _, l := range m.links {
			broken = append(broken, bit(l.From)|bit(l.To))
		}
	}
	for set := range uint(1) << len(t.Nodes) {
		if bits.OnesCount(set) == Quorum(len(t.Nodes)) && !slices.ContainsFunc(broken, func(b uint) bool { return set&b == b }) {
			return true
		}
	}
	return false
}

// A Span is a time on the recorder's clock.
type Span struct{ From, To int64 }

// Majorities are the parts of a span in which a connected, healthy majority exists. A new
// impairment starts a new part, because it may cost another election.
func (t *Timeline) Majorities(within Span) (parts []Span) {
	edges, begins := []int64{within.From, within.To}, make(map[int64]bool)
	for _, m := range t.impairments() {
		edges, begins[m.From] = append(edges, m.From, m.to), true
	}
	edges = slices.DeleteFunc(edges, func(at int64) bool { return at < within.From || at > within.To })
	slices.Sort(edges)
	edges = slices.Compact(edges)
	for i := 1; i < len(edges); i++ {
		from, to := edges[i-1], edges[i]
		switch last := len(parts) - 1; {
		case !t.MajorityAt(from):
		case last >= 0 && parts[last].To == from && !begins[from]:
			parts[last].To = to
		default:
			parts = append(parts, Span{from, to})
		}
	}
	return parts
}
