package cluster

import (
	"context"
	"sync"
	"time"

	"fencepost/cluster/internal/await"
	"fencepost/fsm"
)

// valueMemory is the memory use at which values are refused, given the limit of Config.MemoryUse. The
// rest is for leases. That limit is 75% of --memory-limit, so this is 60%.
func valueMemory(limit uint64) uint64 { return limit / 5 * 4 }

// memoryFlagFor is the --memory-limit that gives Config.MemoryUse this limit.
func memoryFlagFor(limit uint64) uint64 { return (limit + 2) / 3 * 4 }

// memoryBaseline is the last measurement of memory, and the state when we first saw it.
type memoryBaseline struct {
	mu        sync.Mutex // guards all
	measured  uint64
	keyBytes  uint64
	snapshots uint64 // installed so far
}

func keyBytes(s *fsm.State) uint64 { return s.Counts().DataBytes + s.StagedBytes() }

// memoryUse is Config.MemoryUse, corrected for the keys that were written or deleted since. Go measures
// live memory only when it collects garbage, which can be two minutes ago.
func (n *self) memoryUse(s *fsm.State) (used, limit uint64) {
	measured, limit := n.cfg.MemoryUse()
	if limit == 0 {
		return 0, 0
	}
	b, now, snapshots := &n.memory, keyBytes(s), n.machine.Restored.Load()
	b.mu.Lock()
	defer b.mu.Unlock()
	if measured != b.measured || snapshots != b.snapshots {
		b.measured, b.keyBytes, b.snapshots = measured, now, snapshots
	}
	return max(measured+now, b.keyBytes) - b.keyBytes, limit
}

// watchMemory measures memory again while it is full, and after the keys have changed much. A node
// that refuses requests makes little garbage, so it would be slow to notice that there is room again.
func (n *self) watchMemory(ctx context.Context) {
	var before uint64
	for pause := time.Second; await.Sleep(ctx, pause); {
		var used, limit, now uint64
		n.machine.View(func(s *fsm.State) {
			used, limit = n.memoryUse(s)
			now = keyBytes(s)
		})
		began := time.Now()
		if limit > 0 && (used >= valueMemory(limit) || max(now, before)-min(now, before) > limit/32) {
			n.cfg.MeasureMemory()
			before = now
		}
		pause = min(max(time.Second, 20*time.Since(began)), time.Minute) // about 5% of the time at most
	}
}

const (
	cleanupLeases = 64              // held at a time
	cleanupReuse  = 6 * time.Second // of a slot; ended leases take memory too, so this limits their rate
)

// cleanupReserve admits a few acquisitions when memory is full, because deleting a key needs its lease.
// Its zero value is ready.
type cleanupReserve struct {
	mu    sync.Mutex // guards slots
	slots [cleanupLeases]struct {
		lease string
		taken time.Time
	}
}

// admit takes a slot for a lease that is free and can delete values.
func (r *cleanupReserve) admit(s *fsm.State, lease string) bool {
	held := func(name string) bool {
		l, ok := s.Lease(name)
		return ok && l.Live()
	}
	if !s.MayDeleteValues(lease) || held(lease) {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.slots {
		if slot := &r.slots[i]; time.Since(slot.taken) >= cleanupReuse && !held(slot.lease) {
			slot.lease, slot.taken = lease, time.Now()
			return true
		}
	}
	return false
}
