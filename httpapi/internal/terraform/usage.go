package terraform

import (
	"context"
	"sync"
	"time"

	"fencepost/fsm"
)

// Sizes describes the newest states of all names.
type Sizes struct {
	Largest     string // the name of the largest,
	Bytes       int    // and its size as uploaded
	StoredBytes int    // the most that any takes
	Limit       int    // of an upload: StateBytes, or PlainStateBytes
}

// sizeCache keeps a node with very many keys from spending more than 1% of its time on sizes.
type sizeCache struct {
	mu    sync.Mutex // guards what follows
	sizes Sizes
	until time.Time
}

// Sizes may be out of date by up to a minute.
func (b *Backend) Sizes() Sizes {
	c := &b.sizes
	c.mu.Lock()
	defer c.mu.Unlock()
	if began := time.Now(); !began.Before(c.until) {
		c.sizes = b.measure(context.Background())
		c.until = began.Add(min(100*time.Since(began), time.Minute))
	}
	c.sizes.Limit = StateBytes
	if !b.compresses() {
		c.sizes.Limit = PlainStateBytes
	}
	return c.sizes
}

// measure computes the Sizes, except for Limit, with stale reads.
func (b *Backend) measure(ctx context.Context) (sizes Sizes) {
	for _, name := range b.allNames(ctx) {
		var state *State
		// 0 selects the newest state. It stays nil if it is missing or damaged, or if the read fails.
		_, _ = b.node.Read(ctx, true, func(s *fsm.State) { state, _ = findState(s, name, 0) })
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
