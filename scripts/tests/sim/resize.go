package sim

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// resize removes several members, at most all but one, and then lets as many new ones join at once.
// Late appends and snapshots then carry member lists whose majorities have no node in common.
func resize(w *world, r *rand.Rand) bool {
	w.replacing <- struct{}{}
	defer func() { <-w.replacing }()
	if !w.awaitRecords() {
		return false
	}
	removed := w.shrink(shuffled(r, w.hosts)[:2+r.IntN(len(w.hosts)-2)])

	ctx, cancel := context.WithTimeout(context.Background(), replaceBound)
	defer cancel()
	var joins sync.WaitGroup
	for _, h := range removed {
		after := between(r, 0, 2*time.Second)
		joins.Go(func() {
			defer h.absent.Store(false)
			time.Sleep(after)
			w.rejoin(ctx, h)
		})
	}
	time.Sleep(between(r, 0, 3*time.Second))
	disturbLeader(w, r)
	joins.Wait()
	return len(removed) > 1
}

// awaitRecords reports whether all members are recorded soon. One that is not can't be removed by name.
func (w *world) awaitRecords() bool {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	return until(ctx, func() bool {
		return !slices.ContainsFunc(w.hosts, func(h *host) bool { return !w.recorded(h) })
	})
}

// shrink removes and wipes those of the hosts whose removal is not refused. They stay absent.
func (w *world) shrink(hosts []*host) (removed []*host) {
	ctx, cancel := context.WithTimeout(context.Background(), replaceBound)
	defer cancel()
	for _, h := range hosts {
		h.absent.Store(true)
		if !w.remove(ctx, h) {
			h.absent.Store(false)
			continue
		}
		h.lose()
		removed = append(removed, h)
	}
	return removed
}
