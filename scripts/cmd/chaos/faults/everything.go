//go:build linux

package faults

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"fencepost/scripts/cmd/chaos/judge"
	"fencepost/scripts/cmd/chaos/testbed"
)

// mayhem is one hit of mixed; together is how many faults may be there at once.
const (
	mayhem   = time.Minute
	together = 3
)

// everything is the fault mixed: for a minute, faults of all kinds, several at once.
type everything struct {
	r     *rand.Rand
	kinds []*Nemesis
	// attacks are of this cluster, one of each kind and loop: they are not made to
	// be used by several at once.
	attacks [together][]Attack
}

// excluded are the kinds that need a cluster laid out for them or clients of their
// own, those that take a node away for too long, and the one that cannot be undone
// while others take nodes away.
func excluded(n *Nemesis) bool {
	return slices.Contains([]string{
		"pause-leader-long", "pause-holder", "slow-links", "slow-disk", "slow-leader-disk", "hung-disk", "failing-disk", "full-disk",
		"power-cut", "damage-files", "transfer-storm", "replace-member", "kill-mid-snapshot", "block-stderr", "flood", "operator-commands", "clone-node",
	}, n.Name)
}

func newEverything(r *rand.Rand, all []*Nemesis) *everything {
	e := &everything{r: r}
	for _, n := range all {
		if !excluded(n) {
			e.kinds = append(e.kinds, n)
		}
	}
	for i := range e.attacks {
		for _, n := range e.kinds {
			a := n.Make(rand.New(rand.NewPCG(r.Uint64(), r.Uint64())))
			switch a := a.(type) {
			case *rollingRestart:
				a.nodes = 1
			case *killAny:
				a.all = 5
			}
			e.attacks[i] = append(e.attacks[i], a)
		}
	}
	return e
}

func (e *everything) land(ctx context.Context, c *testbed.Cluster) (*landing, error) {
	at, end := c.Recorder.Now(), time.Now().Add(mayhem)
	var mu sync.Mutex // guards what follows
	var parts []judge.Hit
	var errs []error
	var wg sync.WaitGroup
	for i := range e.attacks {
		r := rand.New(rand.NewPCG(e.r.Uint64(), e.r.Uint64()))
		wg.Go(func() {
			for ctx.Err() == nil && time.Now().Before(end) {
				k := r.IntN(len(e.kinds))
				if e.kinds[k].Namespace && c.Wall == nil || !e.kinds[k].fits(len(c.Nodes)) {
					continue
				}
				h, err := strike(ctx, c, e.kinds[k], e.attacks[i][k])
				mu.Lock()
				if err == nil {
					parts = append(parts, h)
				} else if !errors.Is(err, testbed.ErrBusy) {
					errs = append(errs, fmt.Errorf("%s: %w", e.kinds[k].Name, err))
				}
				failed := len(errs) > 0
				mu.Unlock()
				if failed || testbed.Sleep(ctx, testbed.Between(r, 0, 2*time.Second)) != nil {
					return
				}
			}
		})
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	slices.SortFunc(parts, func(a, b judge.Hit) int { return int(a.At - b.At) })
	all := len(parts)
	// One fault can take another's effect away: what is cut off from a node that is
	// stopped drops no packet. Such are no hits; but they must be few.
	parts = slices.DeleteFunc(parts, func(h judge.Hit) bool { return h.Missed != "" })
	if 4*len(parts) < 3*all {
		return nil, fmt.Errorf("%w: of %d faults only %d did", testbed.ErrMissed, all, len(parts))
	}
	return &landing{at: at, what: "everything for " + mayhem.String(), parts: parts, heal: func(context.Context) (string, error) {
		landed := make(map[string]int)
		for _, h := range parts {
			landed[h.Nemesis]++
		}
		var list []string
		for _, n := range e.kinds {
			if landed[n.Name] > 0 {
				list = append(list, fmt.Sprintf("%s x%d", n.Name, landed[n.Name]))
			}
		}
		if len(list) == 0 {
			return "", testbed.ErrMissed
		}
		if lost := all - len(parts); lost > 0 {
			list = append(list, fmt.Sprintf("and %d that had no effect beside others", lost))
		}
		return strings.Join(list, ", "), nil
	}}, nil
}
