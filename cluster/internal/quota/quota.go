// Package quota refuses requests when a node is full. It also describes each limit, its use and its remedy, and decides
// whether a backup fits on a node.
package quota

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

// Limits holds the settings that limit the size of the state.
type Limits struct {
	// MemoryUse returns how many bytes of memory the node's data takes, and how many it may take. A limit of 0 means
	// no limit.
	MemoryUse func() (used, limit uint64)
	// MeasureMemory updates what MemoryUse returns, which is expensive. It is nil if MemoryUse is always current.
	MeasureMemory func()

	MaxLeases        int    // leases in the state, including ended ones that it still keeps
	MaxDataBytes     uint64 // total size of the stored keys and values
	MaxRequests      int    // remembered requests
	ReservedRequests int    // remembered requests beyond MaxRequests, for deletes and releases, which free capacity
	MaxWatchers      int    // watches open on this node at a time
	MaxQueue         int    // waiters for one lease
	MaxWaiters       int    // waiters for all leases together
}

// Quotas enforces the limits on the size of the state: memory, stored data, leases, waiters and remembered
// requests. Its methods whose names end in Full return nil or false while there is capacity left.
//
// A QuotaError's fields are what has run out, the limit, and the limit's name. A command's field Request has its
// idempotency key, and is nil if there is none.
type Quotas struct {
	cfg     *Limits
	machine *machine.Machine

	memory        memoryBaseline
	cleanup       cleanupReserve
	refusedValue  atomic.Pointer[refusedValue] // the last write that was refused for lack of space; nil if there was none
	diskFreeBytes atomic.Pointer[uint64]       // nil if unknown
}

// New returns the quotas of a node with this state.
func New(limits *Limits, state *machine.Machine) *Quotas {
	return &Quotas{cfg: limits, machine: state}
}

// Check refuses a command that would make the state larger than this node's flags allow. The leader checks
// this before it proposes the command. In the state machine, the check would make replicas with different flags
// diverge.
//
// A retry of a remembered request is never refused. Deletes and releases free capacity, so they may use a reserve
// of remembered requests (Limits.ReservedRequests). When memory runs short, values are refused first, and
// acquisitions later. One principal gets at most half of all leases and remembered requests.
func (q *Quotas) Check(c *fsmpb.Command) (refused error) {
	q.machine.View(func(s *fsm.State) {
		switch op := c.Op.(type) {
		case *fsmpb.Command_Acquire:
			refused = q.checkAcquire(s, op.Acquire)
		case *fsmpb.Command_Cancel:
			// Attempt is 0 if a client has sent the Cancel, and not the leader. If it arrives before its acquire, the
			// state must remember it, so it needs capacity.
			if c := op.Cancel; c.Attempt == 0 && !s.Remembers(c.Principal, c.Request) {
				refused = cmp.Or(q.memoryFull(s), q.requestsFull(s, c.Principal, c.Request))
			}
		case *fsmpb.Command_Write:
			refused = q.checkWrite(s, op.Write)
		}
	})
	return refused
}

// checkAcquire is Check for an acquisition.
func (q *Quotas) checkAcquire(s *fsm.State, a *fsmpb.Acquire) error {
	refused := cmp.Or(q.leasesFull(s, a), q.queueFull(s, a, s.Counts().Waiters))
	if refused == nil && a.Request != nil {
		refused = q.requestsFull(s, a.Principal, a.Request)
	}
	noMemory := q.memoryFull(s)
	switch {
	case refused == nil && noMemory == nil:
		return nil
	case s.Remembers(a.Principal, a.Request): // a retry
		return nil
	case refused == nil && q.cleanup.admit(s, a.Name): // only memory is full, and the lease may help to free some
		return nil
	}
	return cmp.Or(refused, noMemory)
}

// checkWrite is Check for a guarded write.
func (q *Quotas) checkWrite(s *fsm.State, w *fsmpb.Write) error {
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
	case noRoom == nil && cannotRemember == nil:
		return nil
	case s.Remembers(w.Principal, w.Request): // a retry
		return nil
	case noRoom != nil:
		q.refusedValue.Store(&refusedValue{noRoom.name, time.Now(), dataBytes}) // so that the status shows this limit as full
		return noRoom
	// Only the limit on remembered requests is reached, which matters only with an idempotency key. Such a write is
	// refused if the reserve is used up too, or if it stores a value, and so may not use the reserve.
	case w.Request != nil && (q.reserveFull(s, w.Principal) || maxGrowth(s, w) > 0):
		return cannotRemember // if it were not remembered, a retry would apply it again (P11)
	}
	return nil
}

func (q *Quotas) memoryFull(s *fsm.State) error {
	if used, limit := q.memoryUse(s); used > limit {
		return &QuotaError{"data in memory", limit, limitMemory}
	}
	return nil
}

// principalShare returns the count from which one principal is refused: just over half of the limit.
func principalShare(limit int) int { return limit/2 + 1 }

// leasesFull refuses an acquisition that would add a lease beyond the limit, in total or for its principal.
func (q *Quotas) leasesFull(s *fsm.State, a *fsmpb.Acquire) error {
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

// requestsFull refuses a request if no more can be remembered, in total or for this principal. It lets through a
// request of a known lane (HasLane), which adds no record: it either replaces the lane's latest request, or is
// refused as outdated.
func (q *Quotas) requestsFull(s *fsm.State, principal string, id *fsmpb.Request) error {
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

// CanRemember reports whether the state can remember the outcome of a release: the reserve has capacity, or the
// release needs no new record, because its lane has one or it is a retry.
func (q *Quotas) CanRemember(s *fsm.State, c *fsmpb.Release) bool {
	return !q.reserveFull(s, c.Principal) || s.HasLane(c.Principal, c.Request) || s.Remembers(c.Principal, c.Request)
}

// reserveFull reports whether even the reserve of remembered requests for deletes and releases is used up, in
// total or for this principal.
func (q *Quotas) reserveFull(s *fsm.State, principal string) bool {
	limit := q.cfg.MaxRequests + q.cfg.ReservedRequests
	return s.Counts().Requests >= limit || s.UseOf(principal).Requests > limit/2
}

// CheckReserve refuses a new request with an idempotency key if even Limits.ReservedRequests is used up.
func (q *Quotas) CheckReserve(principal string, id *fsmpb.Request) (err error) {
	q.machine.View(func(s *fsm.State) {
		if id != nil && q.reserveFull(s, principal) && !s.Remembers(principal, id) {
			err = q.requestsFull(s, principal, id)
		}
	})
	return err
}

// maintenanceRequests is a last reserve of remembered requests, which only an admin's maintenance may use. It comes on
// top of Limits.MaxRequests and Limits.ReservedRequests. So maintenance works on a full cluster, and its retries still
// get the first outcome (P11).
const maintenanceRequests = 10_000

// CheckMaintenanceRoom refuses an admin's new request if the state has no capacity left to remember its outcome.
func (q *Quotas) CheckMaintenanceRoom(principal string, id *fsmpb.Request) (err error) {
	q.machine.View(func(s *fsm.State) {
		full := s.Counts().Requests >= q.cfg.MaxRequests+q.cfg.ReservedRequests+maintenanceRequests
		if full && id != nil && !s.Remembers(principal, id) {
			err = q.requestsFull(s, principal, id)
		}
	})
	return err
}

// CheckRestoreRequest refuses a restore that has an idempotency key, id, if no more requests can be remembered.
func (q *Quotas) CheckRestoreRequest(counts fsm.Counts, id *fsmpb.Request) error {
	if id != nil && counts.Requests >= q.cfg.MaxRequests {
		return &QuotaError{"requests", uint64(q.cfg.MaxRequests), limitRequests}
	}
	return nil
}

// queueFull refuses an acquisition that would have to wait, if its lease's queue is full or there are too many
// waiters in total.
func (q *Quotas) queueFull(s *fsm.State, a *fsmpb.Acquire, waiters int) error {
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
		return false // it fits even with the longest lease names, so skip looking them up
	}
	growth := maxGrowth(s, w)
	return growth > 0 && used+growth > limit
}

// maxGrowth returns an upper bound on the bytes that the write adds to the stored data. It is 0 if the write puts
// no key.
func maxGrowth(s *fsm.State, w *fsmpb.Write) (bytes uint64) {
	for _, op := range w.Ops {
		if op.Kind == fsmpb.WriteOp_KIND_PUT {
			// A key also stores the name of its lease, which is found through the token that this op uses (op.By).
			bytes += opBytes(op) + uint64(len(s.LeaseOf(fsm.TokenAt(w, op.By))))
		}
	}
	return bytes
}

// opBytes returns the size of the key that op puts, with its value, but without the name of its lease.
func opBytes(op *fsmpb.WriteOp) uint64 {
	return uint64(len(op.Key) + len(op.Value) + len(op.ContentType))
}

// valueMemory returns the memory use from which values are refused, given the limit from Limits.MemoryUse. The
// rest is kept for leases. That limit is 75% of --memory-limit, so the result is 60% of the flag.
func valueMemory(limit uint64) uint64 { return limit / 5 * 4 }

// memoryFlagFor returns the value of --memory-limit at which Limits.MemoryUse reports this limit: 4/3 of it, rounded
// up.
func memoryFlagFor(limit uint64) uint64 { return (limit + 2) / 3 * 4 }

// memoryBaseline lets memoryUse estimate the memory in use between two measurements. It holds the last measurement,
// and the size of the keys when memoryUse first saw it.
type memoryBaseline struct {
	mu        sync.Mutex // guards the other fields
	measured  uint64
	keyBytes  uint64
	snapshots uint64 // how many Raft snapshots had been installed
}

// keyBytes returns the size of the stored keys and values, including those staged by a restore in progress.
func keyBytes(s *fsm.State) uint64 { return s.Counts().DataBytes + s.StagedBytes() }

// memoryUse returns Limits.MemoryUse, corrected for the keys that were written or deleted since the measurement.
// Go measures live memory only when it collects garbage, which can be two minutes ago. A limit of 0 means no
// limit.
func (q *Quotas) memoryUse(s *fsm.State) (used, limit uint64) {
	measured, limit := q.cfg.MemoryUse()
	if limit == 0 {
		return 0, 0
	}
	b, keyBytesNow, snapshots := &q.memory, keyBytes(s), q.machine.SnapshotsLoaded.Load()
	b.mu.Lock()
	defer b.mu.Unlock()
	// Start a new baseline after a new measurement, or after a Raft snapshot has replaced the state.
	if measured != b.measured || snapshots != b.snapshots {
		b.measured, b.keyBytes, b.snapshots = measured, keyBytesNow, snapshots
	}
	return max(measured+keyBytesNow, b.keyBytes) - b.keyBytes, limit // measured plus the change in keys, but not below 0
}

// WatchMemory runs until ctx is done. It forces a new measurement while memory is full, and when the size of the
// keys has changed by more than 1/32 of the limit. A node that refuses requests makes little garbage, so it would
// otherwise be slow to notice that memory is free again.
func (q *Quotas) WatchMemory(ctx context.Context) {
	var keyBytesBefore uint64
	for pause := time.Second; await.Sleep(ctx, pause); {
		var used, limit, keyBytesNow uint64
		q.machine.View(func(s *fsm.State) {
			used, limit = q.memoryUse(s)
			keyBytesNow = keyBytes(s)
		})
		began := time.Now()
		keyBytesChange := max(keyBytesNow, keyBytesBefore) - min(keyBytesNow, keyBytesBefore)
		if limit > 0 && (used >= valueMemory(limit) || keyBytesChange > limit/32) {
			q.cfg.MeasureMemory()
			keyBytesBefore = keyBytesNow
		}
		pause = min(max(time.Second, 20*time.Since(began)), time.Minute) // spend at most about 5% of the time measuring
	}
}

const (
	cleanupLeases = 64              // how many leases cleanupReserve admits at a time
	cleanupReuse  = 6 * time.Second // the least time between two uses of a slot, since ended leases take memory too
)

// cleanupReserve admits a few acquisitions when memory is full. Deleting a key needs its lease, so otherwise
// nobody could free memory that way. The zero value is ready to use.
type cleanupReserve struct {
	mu    sync.Mutex // guards slots
	slots [cleanupLeases]struct {
		lease string
		taken time.Time
	}
}

// admit reports whether the lease may be acquired although memory is full, and if so takes a slot of the reserve for
// it. The lease must have no holder, and there must be values that it may delete. A slot is free if cleanupReuse has
// passed since it was taken, and its lease is not held.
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
