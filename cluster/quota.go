package cluster

import (
	"cmp"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// checkQuota refuses what would make the state larger than this node's flags
// allow. It is done by the leader before the log and not in the state machine,
// where differing flags would be divergence. What a key has decided already is
// always answered. What makes room has a reserve of remembered requests to itself.
//
// Each new request takes memory, whatever it asks for. So when that runs short, no more are
// remembered, either. And one principal gets at most half of all leases and requests.
func (q *requests) checkQuota(c *fsmpb.Command) (refused error) {
	q.machine.view(func(s *fsm.State) {
		principal := principalOf(c)
		counts, use := s.Counts(), s.UseOf(principal)
		var noRoom error
		switch used, limit := q.cfg.MemoryUse(); {
		case limit > 0 && used > limit:
			noRoom = &QuotaError{"data in memory", limit}
		case counts.Requests >= q.cfg.MaxRequests:
			noRoom = &QuotaError{"requests", uint64(q.cfg.MaxRequests)}
		case use.Requests > q.cfg.MaxRequests/2:
			noRoom = &QuotaError{"requests of one principal", uint64(q.cfg.MaxRequests / 2)}
		}
		full := noRoom != nil
		reserveFull := q.reserveFull(s, principal)
		switch op := c.Op.(type) {
		case *fsmpb.Command_Acquire:
			a := op.Acquire
			if _, exists := s.Lease(a.Name); !exists && counts.Leases >= q.cfg.MaxLeases {
				refused = &QuotaError{"leases", uint64(q.cfg.MaxLeases)}
			} else if !exists && use.Leases > q.cfg.MaxLeases/2 {
				refused = &QuotaError{"leases of one principal", uint64(q.cfg.MaxLeases / 2)}
			} else if err := q.queueFull(s, a, counts.Waiters); err != nil {
				refused = err
			} else if full && a.Request != nil {
				refused = noRoom
			}
			if refused != nil && s.Remembers(a.Principal, a.Request) {
				refused = nil
			}
		case *fsmpb.Command_Cancel:
			// One that overtakes its acquire is remembered.
			if c := op.Cancel; full && c.Attempt == 0 && !s.Remembers(c.Principal, c.Request) {
				refused = noRoom
			}
		case *fsmpb.Command_Write:
			w := op.Write
			if overfills(s, w, counts.DataBytes, q.cfg.MaxDataBytes) {
				refused = &QuotaError{"keys", q.cfg.MaxDataBytes}
			} else if w.Request != nil && full && (reserveFull || grows(s, w) > 0) {
				// Without a record it would be applied again when it is repeated (P11).
				refused = noRoom
			}
			if refused != nil && s.Remembers(w.Principal, w.Request) {
				refused = nil
			}
		}
	})
	return refused
}

func principalOf(c *fsmpb.Command) string {
	return cmp.Or(c.GetAcquire().GetPrincipal(), c.GetCancel().GetPrincipal(), c.GetWrite().GetPrincipal())
}

// canRemember says that there is room for the outcome of a release under its key.
func (q *requests) canRemember(c *fsmpb.Release) (can bool) {
	q.machine.view(func(s *fsm.State) {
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
		return &QueueFullError{q.cfg.MaxQueue}
	}
	if waiters >= q.cfg.MaxWaiters {
		return &QueueFullError{q.cfg.MaxWaiters}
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
