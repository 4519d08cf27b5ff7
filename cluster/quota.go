package cluster

import (
	"cmp"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// checkQuota refuses what would make the state larger than this node's flags
// allow. It is done by the leader before the log and not in the state machine,
// where differing flags would be divergence. What a key has decided already is
// always answered. What makes room has a reserve of remembered requests to itself.
//
// When memory runs short, values are refused first and acquisitions later. One principal gets
// at most half of all leases and requests.
func (q *requests) checkQuota(c *fsmpb.Command) (refused error) {
	q.machine.View(func(s *fsm.State) {
		switch op := c.Op.(type) {
		case *fsmpb.Command_Acquire:
			refused = q.checkAcquire(s, op.Acquire)
		case *fsmpb.Command_Cancel:
			// One that overtakes its acquire is remembered.
			if c := op.Cancel; c.Attempt == 0 && !s.Remembers(c.Principal, c.Request) {
				refused = cmp.Or(q.memoryFull(s), q.requestsFull(s, c.Principal))
			}
		case *fsmpb.Command_Write:
			refused = q.checkWrite(s, op.Write)
		}
	})
	return refused
}

func (q *requests) checkAcquire(s *fsm.State, a *fsmpb.Acquire) error {
	refused := cmp.Or(q.leasesFull(s, a), q.queueFull(s, a, s.Counts().Waiters))
	if refused == nil && a.Request != nil {
		refused = q.requestsFull(s, a.Principal)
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

func (q *requests) checkWrite(s *fsm.State, w *fsmpb.Write) error {
	dataBytes := s.Counts().DataBytes
	var noRoom *QuotaError
	if overfills(s, w, dataBytes, q.cfg.MaxDataBytes) {
		noRoom = &QuotaError{"keys", q.cfg.MaxDataBytes, limitData}
	} else if used, limit := q.memoryUse(s); limit > 0 && used >= valueMemory(limit) && grows(s, w) > 0 {
		noRoom = &QuotaError{"values in memory", valueMemory(limit), limitMemory}
		if used > limit {
			noRoom = &QuotaError{"data in memory", limit, limitMemory}
		}
	}
	noRecord := q.requestsFull(s, w.Principal)
	switch {
	case noRoom == nil && noRecord == nil, s.Remembers(w.Principal, w.Request):
		return nil
	case noRoom != nil:
		q.refusedValue.Store(&refusedValue{noRoom.name, time.Now(), dataBytes})
		return noRoom
	case w.Request != nil && (q.reserveFull(s, w.Principal) || grows(s, w) > 0):
		return noRecord // without a record it would be applied again when it is repeated (P11)
	}
	return nil
}

func (q *requests) memoryFull(s *fsm.State) error {
	if used, limit := q.memoryUse(s); used > limit {
		return &QuotaError{"data in memory", limit, limitMemory}
	}
	return nil
}

// principalShare is how much of a limit one principal gets. It is refused once it has more than half.
func principalShare(limit int) int { return limit/2 + 1 }

func (q *requests) leasesFull(s *fsm.State, a *fsmpb.Acquire) error {
	_, exists := s.Lease(a.Name)
	switch most := q.cfg.MaxLeases; {
	case exists:
	case s.Counts().Leases >= most:
		return &QuotaError{"leases", uint64(most), limitLeases}
	case s.UseOf(a.Principal).Leases >= principalShare(most):
		return &QuotaError{"leases of one principal", uint64(principalShare(most)), limitPrincipalLeases}
	}
	return nil
}

func (q *requests) requestsFull(s *fsm.State, principal string) error {
	switch most := q.cfg.MaxRequests; {
	case s.Counts().Requests >= most:
		return &QuotaError{"requests", uint64(most), limitRequests}
	case s.UseOf(principal).Requests >= principalShare(most):
		return &QuotaError{"requests of one principal", uint64(principalShare(most)), limitPrincipalRequests}
	}
	return nil
}

// canRemember says that there is room for the outcome of a release under its key.
func (q *requests) canRemember(c *fsmpb.Release) (can bool) {
	q.machine.View(func(s *fsm.State) {
		can = !q.reserveFull(s, c.Principal) || s.Remembers(c.Principal, c.Request)
	})
	return can
}

// reserveFull says that there is no room even for what makes room: in all, or for this principal.
func (q *requests) reserveFull(s *fsm.State, principal string) bool {
	most := q.cfg.MaxRequests + q.cfg.ReservedRequests
	return s.Counts().Requests >= most || s.UseOf(principal).Requests > most/2
}

// queueFull refuses a request that would have to wait where too many do.
func (q *requests) queueFull(s *fsm.State, a *fsmpb.Acquire, waiters int) error {
	if a.WaitMs == 0 || s.Free(a) {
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

// overfills says whether the write would take the keys above the limit.
func overfills(s *fsm.State, w *fsmpb.Write, have, limit uint64) bool {
	var most uint64
	for _, op := range w.Ops {
		most += opBytes(op) + fsm.MaxNameBytes
	}
	if have+most <= limit {
		return false // without looking up the name of each lease
	}
	more := grows(s, w)
	return more > 0 && have+more > limit
}

// grows is by how much the keys grow with the write, at the most; 0 if it puts none.
func grows(s *fsm.State, w *fsmpb.Write) (bytes uint64) {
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
