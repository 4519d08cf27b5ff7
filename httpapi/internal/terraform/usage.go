package terraform

import (
	"context"
	"sync"
	"time"

	"fencepost/fsm"
	"fencepost/httpapi/internal/service"
)

// Sizes summarizes the sizes of the newest states of all names, to show how close they are to the size limit.
type Sizes struct {
	Largest     string // the name whose state is the largest
	Bytes       int    // the size of that state, as uploaded
	StoredBytes int    // the largest stored size of any of these states
}

// sizeCache keeps the result of measure. The result is kept for 100 times as long as measuring took, but never for
// more than a minute. So a node with very many keys spends only about 1% of its time on measuring.
type sizeCache struct {
	mu    sync.Mutex // guards the fields below
	sizes Sizes
	until time.Time // when sizes must be measured again
}

// Sizes returns the sizes of the newest states. They may be out of date by up to a minute.
func (b *Backend) Sizes() Sizes {
	c := &b.sizes
	c.mu.Lock()
	defer c.mu.Unlock()
	if began := time.Now(); !began.Before(c.until) {
		c.sizes = b.measure(context.Background())
		c.until = began.Add(min(100*time.Since(began), time.Minute))
	}
	return c.sizes
}

// measure computes the Sizes with stale reads.
func (b *Backend) measure(ctx context.Context) (sizes Sizes) {
	for _, name := range b.allNames(ctx) {
		var state *State
		// 0 selects the newest state. It stays nil if it is missing or damaged, or if the read fails.
		_, _ = b.node.Read(ctx, service.StaleRead, func(s *fsm.State) { state, _ = findState(s, name, 0) })
		if state == nil {
			continue
		}
		sizes.StoredBytes = max(sizes.StoredBytes, state.StoredBytes)
		if state.Size > sizes.Bytes {
			sizes.Largest, sizes.Bytes = name, state.Size
		}
	}
	return sizes
}
