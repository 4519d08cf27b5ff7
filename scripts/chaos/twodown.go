package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"
)

// A takedown is one way to take a node's process away.
type takedown struct {
	what  string
	begin func(*node) error
	end   func(*node) error // does not wait until the node is ready
}

func takedowns() []takedown {
	return []takedown{
		{"kill -9", (*node).kill, (*node).start},
		{"pause", func(n *node) error { return n.signal(syscall.SIGSTOP) }, func(n *node) error { return n.signal(syscall.SIGCONT) }},
		{"shut down", (*node).stop, (*node).start},
	}
}

// heal ends a takedown. errMissed: the node answered while it was meant to be down.
func (t takedown) heal(ctx context.Context, n *node) error {
	ctx, cancel := context.WithTimeout(ctx, probeBound)
	defer cancel()
	_, _, silent := ask(ctx, n.url()+"/livez")
	if err := t.end(n); err != nil || silent != nil {
		return err
	}
	return fmt.Errorf("%w: %s still answered", errMissed, n.name)
}

// twoDown is N27: two of five nodes are killed, paused or shut down. In turn they are the
// leader and a follower, the leader and then its successor, and two followers.
type twoDown struct {
	r *rand.Rand
	n int
}

func (a *twoDown) land(ctx context.Context, c *cluster) (*landing, error) {
	l, err := c.leader(ctx, 0)
	if err != nil {
		return nil, err
	}
	followers := shuffled(a.r, c.others(l.node))
	victims := [][]*node{{l.node, followers[0]}, {l.node, nil}, followers[:2]}[a.n%3]
	a.n++
	down := make(map[*node]takedown)
	heal := func(ctx context.Context) (evidence string, err error) {
		err = each(slices.Collect(maps.Keys(down)), func(n *node) error { return down[n].heal(ctx, n) })
		for n := range down {
			err = errors.Join(err, n.restart(ctx))
			n.release()
		}
		return "neither answered", err
	}
	at, what := c.recorder.Now(), ""
	for _, n := range victims {
		if n == nil {
			n = c.successor(ctx, l.term).node
		}
		how := pick(a.r, takedowns())
		if err = errBusy; n != nil && n.claim() {
			down[n], what = how, fmt.Sprintf("%s%s %s, ", what, how.what, n.name)
			err = how.begin(n)
		}
		if err != nil {
			if _, errHeal := heal(ctx); errHeal != nil {
				return nil, fmt.Errorf("heal after %v: %w", err, errHeal)
			}
			return nil, err
		}
	}
	return &landing{
		at: at, what: fmt.Sprintf("%swhile %s led in term %d", what, l.node.name, l.term),
		hold: between(a.r, 2*time.Second, 6*time.Second), heal: heal,
	}, nil
}
