package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"fencepost/httpapi/wire"
)

// cutBusyLeader cuts the leader off as a burst of acquires arrives, which leaves it many uncommitted
// entries. The others take a snapshot at some time before it is back.
func cutBusyLeader(w *world, r *rand.Rand) bool {
	h := w.leader()
	if h == nil {
		return false
	}
	links := w.across([]*host{h}, w.others(h))
	for _, l := range links {
		l.cut()
	}
	before := h.disk.lastIndex()
	count := 60 + r.IntN(140)
	w.sendBurst(h, count, r)
	landed := h.disk.lastIndex() > before+uint64(count/2)
	w.hold(between(r, time.Second, 1500*time.Millisecond))
	for _, other := range w.others(h) {
		if p := other.up.Load(); p != nil {
			p.inspector.compactSoon()
		}
	}
	w.severed(links, between(r, 0, 300*time.Millisecond))
	return landed
}

// sendBurst sends a node so many acquires. Each is soon given up, so that the node admits the next.
func (w *world) sendBurst(h *host, count int, r *rand.Rand) {
	var wg sync.WaitGroup
	for i := range count {
		ctx, cancel := context.WithTimeout(context.Background(), 15*time.Millisecond)
		q := w.newPost(ctx, h, fmt.Sprintf("/v1/leases/burst/%d/acquire", i%4), `{"holder":"burst","ttl_ms":1000}`)
		q.Header.Set(wire.HeaderIdempotencyKey, "burst-"+randomKey(r))
		wg.Go(func() {
			defer cancel()
			w.load.statusOf(q)
		})
		time.Sleep(time.Millisecond)
	}
	wg.Wait()
}
