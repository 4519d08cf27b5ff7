package cluster

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"fencepost/cluster/internal/await"
	"fencepost/cluster/internal/machine"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// quotas knows how full a node is, and refuses what does not fit.
type quotas struct {
	cfg     *Config
	machine *machine.Machine

	memory        memoryBaseline
	cleanup       cleanupReserve
	refusedValue  atomic.Pointer[refusedValue] // nil: none so far
	diskFreeBytes atomic.Pointer[uint64]       // nil: unknown
}

// checkQuota refuses what would make the state larger than this node's flags
// allow. It is done by the leader before the log and not in the state machine,
// where differing flags would be divergence. What a key has decided already is
// always answered. What makes room has a reserve of remembered requests to itself.
//
// When memory runs short, values are refused first and acquisitions later. One principal gets
// at most half of all leases and requests.
func (q *quotas) checkQuota(c *fsmpb.Command) (refused error) {
	q.machine.View(func(s *fsm.State) {
		switch op := c.Op.(type) {
		case *fsmpb.Command_Acquire:
			refused = q.checkAcquire(s, op.Acquire)
		case *fsmpb.Command_Cancel:
			// One that overtakes its acquire is remembered.
			if c := op.Cancel; c.Attempt == 0 && !s.Remembers(c.Principal, c.Request) {
				refused = cmp.Or(q.memoryFull(s), q.requestsFull(s, c.Principal, c.Request))
			}
		case *fsmpb.Command_Write:
			refused = q.checkWrite(s, op.Write)
		}
	})
	return refused
}

func (q *quotas) checkAcquire(s *fsm.State, a *fsmpb.Acquire) error {
	refused := cmp.Or(q.leasesFull(s, a), q.queueFull(s, a, s.Counts().Waiters))
	if refused == nil && a.Request != nil {
		refused = q.requestsFull(s, a.Principal, a.Request)
	}
	noMemory := q.memoryFull(s)
	switch {
	case refused == nil && noMemory == nil, s.Remembers(a.Principal, a.Request):
		return nil
	case refused == nil && q.cleanup.admit(s, a.Name):
		return nil
	}
	return cmp.Or(refused, noMemory)
}

func (q *quotas) checkWrite(s *fsm.State, w *fsmpb.Write) error {
	dataBytes := s.Counts().DataBytes
	var noRoom *QuotaError
	// A write has no room if it would exceed the limit on data, or if it stores a value while memory is too full for
	// values.
	if exceedsDataLimit(s, w, dataBytes, q.cfg.MaxDataBytes) {
		noRoom = &QuotaError{"keys", q.cfg.MaxDataBytes, limitData}
	} else if used, limit := q.memoryUse(s); limit > 0 && used >= valueMemory(limit) && maxGrowth(s, w) > 0 {
		noRoom = &QuotaError{"values in memory", valueMemory(limit), limitMemory}
		if used > limit {
			noRoom = &QuotaError{"data in memory", limit, limitMemory}
		}
	}
	cannotRemember := q.requestsFull(s, w.Principal, w.Request)
	switch {
	case noRoom == nil && cannotRemember == nil, s.Remembers(w.Principal, w.Request): // there is capacity, or it is a retry
		return nil
	case noRoom != nil:
		q.refusedValue.Store(&refusedValue{noRoom.name, time.Now(), dataBytes})
		return noRoom
	// Only the limit on remembered requests is reached, which matters only with an idempotency key. Such a write is
	// refused if the reserve is used up too, or if it stores a value, and so may not use the reserve.
	case w.Request != nil && (q.reserveFull(s, w.Principal) || maxGrowth(s, w) > 0):
		return cannotRemember // if it were not remembered, a retry would apply it again (P11)
	}
	return nil
}

func (q *quotas) memoryFull(s *fsm.State) error {
	if used, limit := q.memoryUse(s); used > limit {
		return &QuotaError{"data in memory", limit, limitMemory}
	}
	return nil
}

// principalShare is how much of a limit one principal gets. It is refused once it has more than half.
func principalShare(limit int) int { return limit/2 + 1 }

func (q *quotas) leasesFull(s *fsm.State, a *fsmpb.Acquire) error {
	_, exists := s.Lease(a.Name)
	switch limit := q.cfg.MaxLeases; {
	case exists:
	case s.Counts().Leases >= limit:
		return &QuotaError{"leases", uint64(limit), limitLeases}
	case s.UseOf(a.Principal).Leases >= principalShare(limit):
		return &QuotaError{"leases of one principal", uint64(principalShare(limit)), limitPrincipalLeases}
	}
	return nil
}

// requestsFull refuses a request that needs a new record where there is no room for one.
func (q *quotas) requestsFull(s *fsm.State, principal string, id *fsmpb.Request) error {
	var full error
	switch limit := q.cfg.MaxRequests; {
	case s.Counts().Requests >= limit:
		full = &QuotaError{"requests", uint64(limit), limitRequests}
	case s.UseOf(principal).Requests >= principalShare(limit):
		full = &QuotaError{"requests of one principal", uint64(principalShare(limit)), limitPrincipalRequests}
	}
	if full != nil && s.HasLane(principal, id) {
		return nil
	}
	return full
}

// canRemember says that there is room for the outcome of a release under its key.
func (q *quotas) canRemember(s *fsm.State, c *fsmpb.Release) bool {
	return !q.reserveFull(s, c.Principal) || s.HasLane(c.Principal, c.Request) || s.Remembers(c.Principal, c.Request)
}

// reserveFull says that there is no room even for what makes room: in all, or for this principal.
func (q *quotas) reserveFull(s *fsm.State, principal string) bool {
	limit := q.cfg.MaxRequests + q.cfg.ReservedRequests
	return s.Counts().Requests >= limit || s.UseOf(principal).Requests > limit/2
}

// queueFull refuses a request that would have to wait where too many do.
func (q *quotas) queueFull(s *fsm.State, a *fsmpb.Acquire, waiters int) error {
	if a.WaitMs == 0 || s.CanGrant(a) {
		return nil
	}
	if s.QueueLength(a.Name) >= q.cfg.MaxQueue {
		return &QueueFullError{q.cfg.MaxQueue, limitQueue}
	}
	if waiters >= q.cfg.MaxWaiters {
		return &QueueFullError{q.cfg.MaxWaiters, limitWaiters}
	}
	return nil
}

// exceedsDataLimit reports whether the write would take the size of the stored data from used to above limit.
func exceedsDataLimit(s *fsm.State, w *fsmpb.Write, used, limit uint64) bool {
	var upperBound uint64
	for _, op := range w.Ops {
		upperBound += opBytes(op) + fsm.MaxNameBytes
	}
	if used+upperBound <= limit {
		return false // without looking up the name of each lease
	}
	growth := maxGrowth(s, w)
	return growth > 0 && used+growth > limit
}

// maxGrowth returns an upper bound on the bytes that the write adds to the stored data. It is 0 if the write puts
// no key.
func maxGrowth(s *fsm.State, w *fsmpb.Write) (bytes uint64) {
	for _, op := range w.Ops {
		if op.Kind == fsmpb.WriteOp_KIND_PUT {
			bytes += opBytes(op) + uint64(len(s.LeaseOf(fsm.TokenAt(w, op.By))))
		}
	}
	return bytes
}

// opBytes is what a key takes, not counting the name of its lease.
func opBytes(op *fsmpb.WriteOp) uint64 {
	return uint64(len(op.Key) + len(op.Value) + len(op.ContentType))
}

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
func (q *quotas) memoryUse(s *fsm.State) (used, limit uint64) {
	measured, limit := q.cfg.MemoryUse()
	if limit == 0 {
		return 0, 0
	}
	b, keyBytesNow, snapshots := &q.memory, keyBytes(s), q.machine.Restored.Load()
	b.mu.Lock()
	defer b.mu.Unlock()
	if measured != b.measured || snapshots != b.snapshots {
		b.measured, b.keyBytes, b.snapshots = measured, keyBytesNow, snapshots
	}
	return max(measured+keyBytesNow, b.keyBytes) - b.keyBytes, limit // measured plus the change in keys, but not below 0
}

// watchMemory measures memory again while it is full, and after the keys have changed much. A node
// that refuses requests makes little garbage, so it would be slow to notice that there is room again.
func (q *quotas) watchMemory(ctx context.Context) {
	var keyBytesBefore uint64
	for pause := time.Second; await.Sleep(ctx, pause); {
		var used, limit, keyBytesNow uint64
		q.machine.View(func(s *fsm.State) {
			used, limit = q.memoryUse(s)
			keyBytesNow = keyBytes(s)
		})
		began := time.Now()
		if limit > 0 && (used >= valueMemory(limit) || max(keyBytesNow, keyBytesBefore)-min(keyBytesNow, keyBytesBefore) > limit/32) {
			q.cfg.MeasureMemory()
			keyBytesBefore = keyBytesNow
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
		return ok && l.HasHolders()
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
