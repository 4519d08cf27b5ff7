//go:build linux

package faults

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/load"
	"fencepost/scripts/cmd/chaos/testbed"
	"fencepost/scripts/testkit/check"
)

// isolateLeader is the fault isolate-leader: the leader neither hears nor reaches the others, and goes on
// answering clients.
type isolateLeader struct {
	r  *rand.Rand
	mu sync.Mutex // guards times
	// times are when a node was cut off, from the end of its leader lease on.
	times []isolation
}

type isolation struct {
	node     string
	from, to int64
}

// leaderLease is how long a leader may serve without the others, by the default of
// fencepost server, and as much again for its steps to be seen.
const leaderLease = 2 * 200 * time.Millisecond

func (a *isolateLeader) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.Leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	hold := testbed.Between(a.r, time.Second, 5*time.Second)
	land, err := cutLinks(ctx, c, testbed.Drop{Percent: 100}, hold, testbed.Both(l.Node, c.Others(l.Node)...)...)
	if err != nil {
		return nil, err
	}
	land.what = fmt.Sprintf("cut off %s, which led in term %d, for %s", l.Node.Name, l.Term, hold.Round(time.Millisecond))
	a.expectSuccessor(c, l, land)
	return land, nil
}

// expectSuccessor is for a cut that has just left the leader without a majority: another
// node must take over, and verdicts looks at what the old one answered.
func (a *isolateLeader) expectSuccessor(c *testbed.Cluster, l testbed.Leadership, land *landing) {
	cutAt, heal := c.Recorder.Now(), land.heal
	land.heal = func(ctx context.Context) (string, error) {
		next := c.Successor(ctx, l.Term)
		a.mu.Lock()
		a.times = append(a.times, isolation{l.Node.Name, cutAt + int64(leaderLease), c.Recorder.Now()})
		a.mu.Unlock()
		evidence, err := heal(ctx)
		if err != nil {
			return evidence, err
		}
		led, err := c.Succeeded(ctx, l, next)
		return evidence + "; " + led, err
	}
}

// Verdicts: a leader that is cut off must not say yes to anything.
func (a *isolateLeader) Verdicts(e *judge.Evidence) []*check.Verdict {
	v := &check.Verdict{Name: "a leader that is cut off answers nothing"}
	asked := 0
	for _, x := range e.History.Exchanges {
		for _, t := range a.times {
			if x.Node != t.node || x.End == 0 || x.Start < t.from || x.End > t.to || isStale(x) {
				continue
			}
			asked++
			if x.Status < 300 {
				v.Find("%s %s was answered by %s with %d, %s after it was cut off", x.Method, x.Path, x.Node, x.Status, time.Duration(x.Start-t.from)+leaderLease)
			}
		}
	}
	v.Note = fmt.Sprintf("%d requests refused by leaders that were cut off", asked)
	return []*check.Verdict{v}
}

// oddCuts is the fault cut-links: cuts after which the nodes disagree on who can reach whom.
type oddCuts struct {
	r *rand.Rand
	n int
}

func (a *oddCuts) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.Leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	leader, others := []*testbed.Node{l.Node}, testbed.Shuffled(a.r, c.Others(l.Node))
	one, left, right := others[0], others[:len(others)/2], others[len(others)/2:]
	kinds := []shape{
		{"the leader is not heard", testbed.OneWay(leader, others)},
		{"the leader hears nobody", testbed.OneWay(others, leader)},
		{"one follower does not hear the leader", []testbed.Link{{From: l.Node, To: one}}},
		{"one follower is not heard by the leader", []testbed.Link{{From: one, To: l.Node}}},
		{"the leader and one follower do not reach each other, the rest reach both", testbed.Both(l.Node, one)},
		// Followers that do not reach each other are no fault: they do not speak.
		{"a ring: no majority reaches each other in both directions", slices.Concat(testbed.OneWay(leader, left), testbed.OneWay(left, right), testbed.OneWay(right, leader))},
	}
	if a.n == 0 {
		a.n = a.r.IntN(len(kinds))
	}
	k := kinds[a.n%len(kinds)]
	a.n++
	hold := testbed.Between(a.r, time.Second, 4*time.Second)
	land, err := cutLinks(ctx, c, testbed.Drop{Percent: 100}, hold, k.links...)
	if err == nil {
		land.what = fmt.Sprintf("%s (%s, which led in term %d), for %s", k.what, l.Node.Name, l.Term, hold.Round(time.Millisecond))
	}
	return land, err
}

// lossyLinks is the fault packet-loss.
type lossyLinks struct{ r *rand.Rand }

func (a *lossyLinks) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	percent := 10 + a.r.IntN(21)
	hold := testbed.Between(a.r, 4*time.Second, 8*time.Second)
	land, err := cutLinks(ctx, c, testbed.Drop{Percent: percent}, hold, testbed.Mesh(c.Nodes)...)
	if err == nil {
		land.what = fmt.Sprintf("every link loses %d %% for %s", percent, hold.Round(time.Millisecond))
	}
	return land, err
}

func cutLinks(ctx context.Context, c *testbed.Cluster, how testbed.Drop, hold time.Duration, links ...testbed.Link) (*landing, error) {
	at, mended := c.Recorder.Now(), c.Faults.ImpairLinks(links...)
	cut, err := c.Wall.Cut(ctx, how, links...)
	if err != nil {
		mended()
		return nil, err
	}
	return &landing{at: at, hold: hold, heal: func(ctx context.Context) (string, error) {
		defer mended()
		return cut.Heal(ctx)
	}}, nil
}

// isStale says whether a read was asked for as one that may be.
func isStale(x *check.Exchange) bool {
	_, query, _ := strings.Cut(x.Path, "?")
	return x.Method == http.MethodGet && (strings.Contains(query, load.StaleQuery) || !strings.HasPrefix(x.Path, "/v1/kv") && !strings.HasPrefix(x.Path, "/v1/leases"))
}

// split is the fault split-two: two nodes are cut off from the other three. In every other hit the leader is
// one of the two, and must answer nothing, as in isolate-leader. Two hits cut all ports, the next two only Raft's.
type split struct {
	isolateLeader
	n int
}

func (a *split) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.Leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	outvoted, how := a.n%2 == 0, testbed.Drop{Percent: 100, AllPorts: a.n%4 < 2}
	a.n++
	order := append(testbed.Shuffled(a.r, c.Others(l.Node)), l.Node)
	if outvoted {
		slices.Reverse(order)
	}
	two, three := order[:2], order[2:]
	land, err := cutLinks(ctx, c, how, testbed.Between(a.r, 2*time.Second, 6*time.Second), testbed.Apart(two, three)...)
	if err != nil {
		return nil, err
	}
	land.what = fmt.Sprintf("split %s from %s on %s (%s led in term %d)", testbed.Names(two), testbed.Names(three), how.Ports(), l.Node.Name, l.Term)
	if outvoted {
		a.expectSuccessor(c, l, land)
	}
	return land, nil
}

// A shape is a partition.
type shape struct {
	what  string
	links []testbed.Link
}

// partialShapes are partitions of a leader and four followers in which some nodes reach both
// sides. Each leaves three nodes that all reach each other.
func partialShapes(leader *testbed.Node, f []*testbed.Node) []shape {
	return []shape{
		{"the leader reaches one follower, which reaches everybody", testbed.Both(leader, f[1:]...)},
		{"a follower is the only bridge between two pairs", testbed.Apart([]*testbed.Node{leader, f[0]}, f[2:])},
		{"the leader reaches only two followers, which do not reach each other", slices.Concat(testbed.Both(leader, f[2:]...), testbed.Both(f[0], f[1]))},
		{"the leader reaches one follower of the only majority, and the fifth node nobody", slices.Concat(testbed.Both(leader, f[1:]...), testbed.Both(f[3], f[:3]...))},
		{"two followers reach everybody but the leader", testbed.Both(leader, f[:2]...)},
		{"the leader does not hear three followers, which hear it", testbed.OneWay(f[1:], []*testbed.Node{leader})},
	}
}

// partialCuts is the fault partial-partition: one of partialShapes after the other.
type partialCuts struct {
	r *rand.Rand
	n int
}

func (a *partialCuts) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	l, err := c.Leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	shapes := partialShapes(l.Node, testbed.Shuffled(a.r, c.Others(l.Node)))
	if a.n == 0 {
		a.n = a.r.IntN(len(shapes))
	}
	s, how := shapes[a.n%len(shapes)], testbed.Drop{Percent: 100, AllPorts: a.r.IntN(2) == 0}
	a.n++
	land, err := cutLinks(ctx, c, how, testbed.Between(a.r, 2*time.Second, 6*time.Second), s.links...)
	if err == nil {
		land.what = fmt.Sprintf("%s, on %s (%s led in term %d)", s.what, how.Ports(), l.Node.Name, l.Term)
	}
	return land, err
}
