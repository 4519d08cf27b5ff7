package terraform

import (
	"context"
	"slices"
	"sync"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/httpapi/wire"
)

// sizes describes the newest states of all names.
type sizes struct {
	largest     string // the name of the largest,
	bytes       int    // and its size as uploaded
	storedBytes int    // the most that any takes
}

// sizeCache keeps a node with very many keys from spending more than 1% of its time on sizes.
type sizeCache struct {
	mu    sync.Mutex // guards what follows
	sizes sizes
	until time.Time
}

func (b *Backend) currentSizes() sizes {
	c := &b.sizes
	c.mu.Lock()
	defer c.mu.Unlock()
	if began := time.Now(); !began.Before(c.until) {
		c.sizes = b.measure(context.Background())
		c.until = began.Add(min(100*time.Since(began), time.Minute))
	}
	return c.sizes
}

func (b *Backend) measure(ctx context.Context) (all sizes) {
	for _, name := range b.allNames(ctx) {
		var state *State
		_, _ = b.node.Read(ctx, true, func(s *fsm.State) { state, _ = find(s, name, 0) }) // what can't be read has no size
		if state == nil {
			continue
		}
		if all.storedBytes = max(all.storedBytes, state.StoredBytes); state.Size > all.bytes {
			all.largest, all.bytes = name, state.Size
		}
	}
	return all
}

// WithUsage adds the size of the largest state, if there is one, to a node's limits. A state is
// refused only after its resources exist, and one apply can add much. So the warning begins at half
// the limit, and that of a quota of bytes begins two states earlier than usual.
func (b *Backend) WithUsage(limits []cluster.Usage) []cluster.Usage {
	all := b.currentSizes()
	if all.bytes == 0 {
		return limits
	}
	limits = slices.Clone(limits)
	for i, u := range limits {
		if usual := u.Max / 5 * 4; u.Unit == "bytes" {
			limits[i].WarnFrom = max(1, usual-min(usual, 2*uint64(all.storedBytes)))
		}
	}
	limit, most := cluster.Limit{Name: wire.LimitTerraformState, Unit: "bytes", Remedy: "Split the configuration: a larger state cannot be saved"}, uint64(StateBytes)
	if !b.compresses() {
		limit.Remedy, most = "Upgrade all members: until then, a larger state cannot be saved", PlainStateBytes
	}
	u := limit.Usage(uint64(all.bytes), most, all.largest)
	u.WarnFrom = most / 2
	return append(limits, u)
}
