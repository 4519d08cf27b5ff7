package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// unblockedShown is how many names an answer lists, and the audit log.
const unblockedShown = 1000

// unblocker is what Unblock needs of a node. It is no part of Node, which others may have implemented.
type unblocker interface {
	Unblock(ctx context.Context, received time.Time, c *fsmpb.Unblock) (cluster.Reply[*fsmpb.Outcome], error)
}

var _ unblocker = (*cluster.Node)(nil)

// Unblock ends the wait for leases from before a restore or recovery. It needs no Idempotency-Key:
// a repetition finds nothing blocked, and never ends a newer lease.
func (s *Service) Unblock(ctx context.Context, c *Caller, a Attempt, q wire.UnblockRequest) (r Result[*wire.Unblocked], err error) {
	if err := cmp.Or(c.Admin(), s.checkUnblock(q)); err != nil {
		return r, err
	}
	var floor uint64
	if r.Meta, err = s.Read(ctx, a, false, func(s *fsm.State) { floor = s.RestoreFloor() }); err != nil {
		return r, err
	}
	r.Value = &wire.Unblocked{Leases: []wire.BlockedLease{}, DryRun: q.DryRun}
	err = s.eachBlocked(ctx, q, func(found []fsm.Block) (err error) {
		if !q.DryRun {
			if found, r.Index, err = s.unblock(ctx, a, floor, found); err != nil {
				return err
			}
		}
		r.Value.Count += uint64(len(found))
		for _, b := range found[:min(len(found), unblockedShown-len(r.Value.Leases))] {
			r.Value.Leases = append(r.Value.Leases, wire.BlockedLease{Name: b.Name, Holder: b.Holder, BlockedMS: b.LeftMS})
		}
		return nil
	})
	if q.DryRun {
		return r, err
	}
	if err != nil && r.Value.Count > 0 && !errors.Is(err, cluster.ErrOutcomeUnknown) { // "nothing has changed" is over (P10)
		err = fmt.Errorf("%w: %d names were freed, and then: %v", cluster.ErrOutcomeUnknown, r.Value.Count, err)
	}
	c.auditUnblock(q, r.Value, err)
	return r, err
}

func (s *Service) checkUnblock(q wire.UnblockRequest) error {
	switch {
	case q.All && q.Name != "":
		return problem.Invalid("name", "must be left out with all")
	case q.All:
		return nil
	case q.Name == "":
		return problem.Invalid("name", "is required, unless all is true")
	}
	return s.limits.CheckName("name", q.Name)
}

// eachBlocked calls do with the blocked names that q asks for, as many at a time as fit one entry.
// It reads this node's state, which the caller has proved to be current.
func (s *Service) eachBlocked(ctx context.Context, q wire.UnblockRequest, do func([]fsm.Block) error) error {
	for after := ""; ; {
		var found []fsm.Block
		next := ""
		_, err := s.Read(ctx, Attempt{}, true, func(s *fsm.State) {
			if q.All {
				found, next = s.Blocks(after, fsm.MaxUnblock)
			} else {
				found = s.BlockOf(q.Name)
			}
		})
		if err == nil && len(found) > 0 {
			err = do(found)
		}
		if after = next; err != nil || next == "" {
			return err
		}
	}
}

// unblock proposes one entry, and returns those that it has freed.
func (s *Service) unblock(ctx context.Context, a Attempt, floor uint64, found []fsm.Block) (freed []fsm.Block, index uint64, err error) {
	node, ok := s.node.(unblocker)
	if !ok {
		return nil, 0, problem.New(wire.CodeNotReady, "this node cannot unblock names")
	}
	command := &fsmpb.Unblock{RestoreFloor: floor}
	for _, b := range found {
		command.Names = append(command.Names, b.Name)
	}
	reply, err := node.Unblock(ctx, a.Received, command)
	if err != nil {
		return nil, 0, err
	}
	return slices.DeleteFunc(found, func(b fsm.Block) bool {
		_, was := slices.BinarySearch(reply.Outcome.Unblocked, b.Name)
		return !was
	}), reply.Index, nil
}

// auditUnblock writes down who has freed which names, also in a cluster without permissions.
func (c *Caller) auditUnblock(q wire.UnblockRequest, done *wire.Unblocked, err error) {
	log := c.Guard.audit.With("principal", c.Principal, "from", c.From)
	for _, l := range done.Leases {
		log.Warn("unblocked a name", "lease", l.Name, "former_holder", l.Holder, "time_left", readable(l.BlockedMS))
	}
	switch {
	case errors.Is(err, cluster.ErrOutcomeUnknown):
		log.Warn("unblocking has an unknown outcome", "lease", q.Name, "all", q.All, "count", done.Count, "error", err)
	case err == nil && q.All:
		log.Warn("unblocked all names", "count", done.Count)
	}
}

// CheckNotBlocked refuses with lease_held if a lease from before a restore or recovery blocks the name.
// It is for calls that find nothing to release, and must not pass that off as a free lease.
func (s *Service) CheckNotBlocked(ctx context.Context, name string) error {
	ms := s.blockedMS(ctx, name)
	if ms == 0 {
		return nil
	}
	var queued int
	_, _ = s.node.Read(ctx, true, func(s *fsm.State) { queued = s.QueueLength(name) }) // as in blockedMS
	return &problem.Error{Code: wire.CodeLeaseHeld, Detail: blockedDetail(name, ms), GraceMS: &ms, QueueLength: new(uint64(queued)), WaitedMS: new(uint64)}
}

// explainBlock adds to the refusal of an acquire that a restore is its cause.
func (s *Service) explainBlock(ctx context.Context, name string, refusal error) error {
	if p, ok := errors.AsType[*problem.Error](refusal); ok && p.GraceMS != nil {
		if ms := s.blockedMS(ctx, name); ms > 0 {
			p.Detail = blockedDetail(name, ms)
		}
	}
	return refusal
}

// blockedMS looks at this node's state, just after a read or an entry has proved that to be current.
func (s *Service) blockedMS(ctx context.Context, name string) (ms uint64) {
	_, _ = s.node.Read(ctx, true, func(s *fsm.State) { ms = s.BlockedMS(name) }) // it fails only on a node that is going away
	return ms
}

func blockedDetail(name string, ms uint64) string {
	return fmt.Sprintf("a lease from before a restore or recovery blocks %s for another %s; if its holder has stopped, an admin can end that with 'fencepost unblock'", name, readable(ms))
}
