package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"fencepost/scripts/check"
)

// isolateLeader is N6: the leader neither hears nor reaches the others, and goes on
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

func (a *isolateLeader) land(ctx context.Context, c *cluster) (*landing, error) {
	l, err := c.leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	hold := between(a.r, time.Second, 5*time.Second)
	land, err := cutLinks(ctx, c, drop{percent: 100}, hold, both(l.node, c.others(l.node)...)...)
	if err != nil {
		return nil, err
	}
	land.what = fmt.Sprintf("cut off %s, which led in term %d, for %s", l.node.name, l.term, hold.Round(time.Millisecond))
	a.expectSuccessor(c, l, land)
	return land, nil
}

// expectSuccessor is for a cut that has just left the leader without a majority: another
// node must take over, and verdicts looks at what the old one answered.
func (a *isolateLeader) expectSuccessor(c *cluster, l leadership, land *landing) {
	cutAt, heal := c.recorder.Now(), land.heal
	land.heal = func(ctx context.Context) (string, error) {
		next := c.successor(ctx, l.term)
		a.mu.Lock()
		a.times = append(a.times, isolation{l.node.name, cutAt + int64(leaderLease), c.recorder.Now()})
		a.mu.Unlock()
		evidence, err := heal(ctx)
		if err != nil {
			return evidence, err
		}
		led, err := c.succeeded(ctx, l, next)
		return evidence + "; " + led, err
	}
}

// verdicts: a leader that is cut off must not say yes to anything.
func (a *isolateLeader) verdicts(e *evidence) []*check.Verdict {
	v := &check.Verdict{Name: "a leader that is cut off answers nothing"}
	asked := 0
	for _, x := range e.history.Exchanges {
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

// oddCuts is N7: cuts after which the nodes disagree on who can reach whom.
type oddCuts struct {
	r *rand.Rand
	n int
}

func (a *oddCuts) land(ctx context.Context, c *cluster) (*landing, error) {
	l, err := c.leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	leader, others := []*node{l.node}, shuffled(a.r, c.others(l.node))
	one, left, right := others[0], others[:len(others)/2], others[len(others)/2:]
	kinds := []shape{
		{"the leader is not heard", oneWay(leader, others)},
		{"the leader hears nobody", oneWay(others, leader)},
		{"one follower does not hear the leader", []link{{l.node, one}}},
		{"one follower is not heard by the leader", []link{{one, l.node}}},
		{"the leader and one follower do not reach each other, the rest reach both", both(l.node, one)},
		// Followers that do not reach each other are no fault: they do not speak.
		{"a ring: no majority reaches each other in both directions", slices.Concat(oneWay(leader, left), oneWay(left, right), oneWay(right, leader))},
	}
	if a.n == 0 {
		a.n = a.r.IntN(len(kinds))
	}
	k := kinds[a.n%len(kinds)]
	a.n++
	hold := between(a.r, time.Second, 4*time.Second)
	land, err := cutLinks(ctx, c, drop{percent: 100}, hold, k.links...)
	if err == nil {
		land.what = fmt.Sprintf("%s (%s, which led in term %d), for %s", k.what, l.node.name, l.term, hold.Round(time.Millisecond))
	}
	return land, err
}

// lossyLinks is N8.
type lossyLinks struct{ r *rand.Rand }

func (a *lossyLinks) land(ctx context.Context, c *cluster) (*landing, error) {
	percent := 10 + a.r.IntN(21)
	hold := between(a.r, 4*time.Second, 8*time.Second)
	land, err := cutLinks(ctx, c, drop{percent: percent}, hold, mesh(c.nodes)...)
	if err == nil {
		land.what = fmt.Sprintf("every link loses %d %% for %s", percent, hold.Round(time.Millisecond))
	}
	return land, err
}

func cutLinks(ctx context.Context, c *cluster, how drop, hold time.Duration, links ...link) (*landing, error) {
	at, mended := c.recorder.Now(), c.faults.impairLinks(links...)
	cut, err := c.wall.cut(ctx, how, links...)
	if err != nil {
		mended()
		return nil, err
	}
	return &landing{at: at, hold: hold, heal: func(ctx context.Context) (string, error) {
		defer mended()
		return cut.heal(ctx)
	}}, nil
}

// isStale says whether a read was asked for as one that may be.
func isStale(x *check.Exchange) bool {
	_, query, _ := strings.Cut(x.Path, "?")
	return x.Method == http.MethodGet && (strings.Contains(query, staleQuery) || !strings.HasPrefix(x.Path, "/v1/kv") && !strings.HasPrefix(x.Path, "/v1/leases"))
}
