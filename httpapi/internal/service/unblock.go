package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"fencepost/cluster"
	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
	"fencepost/httpapi/internal/problem"
	"fencepost/httpapi/wire"
)

// After a restore or recovery, holders of the earlier leases may still be at work. So each of those leases blocks its
// name: nobody can acquire it until the lease's TTL and grace would have ended. This file lets an admin end such
// blocks early, and explains them in refusals.

// unblockedShown is the most names that the answer and the audit log list.
const unblockedShown = 1000

// Unblock ends the block of one name, or of all names. It never ends a lease that was granted after the restore or
// recovery. Many names take several log entries. A dry run only lists the blocked names.
func (s *Service) Unblock(ctx context.Context, c *Caller, a Attempt, req wire.UnblockRequest) (r Result[*wire.Unblocked], err error) {
	if err := cmp.Or(c.RequireAdmin(), s.checkUnblock(req)); err != nil {
		return r, err
	}
	var key IdempotencyKey
	if !req.DryRun {
		if key, err = s.KeyAtLeader(a, NoWait); err != nil {
			return r, err
		}
	}
	// restoreFloor identifies the last restore or recovery. If another one follows, this request's entries do nothing.
	var restoreFloor uint64
	// This linearizable read also proves that this node's state is current, which eachBlocked relies on.
	if r.Meta, err = s.Read(ctx, a, LinearizableRead, func(s *fsm.State) { restoreFloor = s.RestoreFloor() }); err != nil {
		return r, err
	}
	r.Key = key.text
	r.Value = &wire.Unblocked{Leases: []wire.BlockedLease{}, DryRun: req.DryRun}
	if req.DryRun {
		return r, s.eachBlocked(ctx, req, func(found []fsm.Block, _ bool) (bool, error) {
			addBlocks(r.Value, found)
			return false, nil // not finished: continue with the next batch
		})
	}
	id := NewDigest("POST /v1/unblock").Text(req.Name).Request(key) // Name is "" for all names
	err = s.eachBlocked(ctx, req, func(found []fsm.Block, more bool) (bool, error) {
		// All entries of the request have the same id. More tells the state machine that another entry follows.
		reply, err := s.unblock(ctx, a, &fsmpb.Unblock{RestoreFloor: restoreFloor, Principal: c.Principal, Request: id, More: more}, found)
		if err := (requestInfo{caller: c, key: key}).errorOf(reply, err); err != nil {
			return false, err
		}
		r.Index = max(r.Index, reply.Index)
		return addUnblocked(r.Value, reply.Outcome.Unblocking), nil
	})
	// If an earlier entry has unblocked names, report an unknown outcome. Another error could suggest that nothing was
	// changed (P10).
	if err != nil && r.Value.Count > 0 && !errors.Is(err, cluster.ErrOutcomeUnknown) {
		err = fmt.Errorf("%w: %d names were freed, and then: %v", cluster.ErrOutcomeUnknown, r.Value.Count, err)
	}
	c.auditUnblock(req, r.Value, err)
	return r, err
}

// addBlocks counts the blocks in the answer, and lists them as long as it has fewer than unblockedShown.
func addBlocks(answer *wire.Unblocked, blocks []fsm.Block) {
	answer.Count += uint64(len(blocks))
	for _, b := range blocks[:min(len(blocks), unblockedShown-len(answer.Leases))] {
		answer.Leases = append(answer.Leases, wire.BlockedLease{Name: b.Name, Holder: b.Holder, BlockedMS: b.LeftMS})
	}
}

// addUnblocked updates the answer with total, which sums up all the request's entries so far. It returns true if the
// request needs no further entry.
func addUnblocked(answer *wire.Unblocked, total *fsmpb.Unblocking) (finished bool) {
	answer.Count = total.Count
	answer.Leases = answer.Leases[:0]
	for _, n := range total.Names {
		answer.Leases = append(answer.Leases, wire.BlockedLease{Name: n.Name, Holder: n.Holder, BlockedMS: n.BlockedMs})
	}
	return !total.More
}

func (s *Service) checkUnblock(req wire.UnblockRequest) error {
	switch {
	case req.All && req.Name != "":
		return problem.Invalid("name", "must be left out with all")
	case req.All:
		return nil
	case req.Name == "":
		return problem.Invalid("name", "is required, unless all is true")
	}
	return s.limits.CheckName("name", req.Name)
}

// eachBlocked calls visit with the blocks that req asks for, in batches that fit into one log entry. It stops early if
// visit returns true or an error. The last batch has more set to false, and may be empty.
//
// It uses stale reads, so the caller must have proved that this node's state is current.
func (s *Service) eachBlocked(ctx context.Context, req wire.UnblockRequest, visit func(found []fsm.Block, more bool) (finished bool, err error)) error {
	for after := ""; ; {
		var found []fsm.Block
		next := ""
		_, err := s.Read(ctx, Attempt{}, StaleRead, func(s *fsm.State) {
			if req.All {
				found, next = s.Blocks(after, fsm.MaxUnblock)
			} else {
				found = s.BlockOf(req.Name)
			}
		})
		if err != nil {
			return err
		}
		more := next != ""
		// Skip an empty batch, unless it is the last.
		if len(found) > 0 || !more {
			if finished, err := visit(found, more); err != nil || finished || !more {
				return err
			}
		}
		after = next
	}
}

// unblock proposes one entry, which ends the blocks in found.
func (s *Service) unblock(ctx context.Context, a Attempt, command *fsmpb.Unblock, found []fsm.Block) (cluster.Reply[*fsmpb.Outcome], error) {
	for _, b := range found {
		command.Names = append(command.Names, b.Name)
	}
	return s.node.Unblock(ctx, a.Received, command)
}

// auditUnblock logs who has unblocked which names, even if the cluster has no permissions.
func (c *Caller) auditUnblock(req wire.UnblockRequest, done *wire.Unblocked, err error) {
	log := c.Authorizer.audit.With("principal", c.Principal, "from", c.From)
	for _, l := range done.Leases {
		log.Warn("unblocked a name", "lease", l.Name, "former_holder", l.Holder, "time_left", readableDuration(l.BlockedMS))
	}
	switch {
	case errors.Is(err, cluster.ErrOutcomeUnknown):
		log.Warn("unblocking has an unknown outcome", "lease", req.Name, "all", req.All, "count", done.Count, "error", err)
	case err == nil && req.All:
		log.Warn("unblocked all names", "count", done.Count)
	}
}

// CheckNotBlocked refuses with lease_held if the name is blocked. A call that finds nothing to release uses it, so
// that its answer does not suggest that the lease is free.
func (s *Service) CheckNotBlocked(ctx context.Context, name string) error {
	ms := s.blockedMS(ctx, name)
	if ms == 0 {
		return nil
	}
	var queued int
	_, _ = s.node.Read(ctx, StaleRead, func(s *fsm.State) { queued = s.QueueLength(name) }) // the error is ignored, as in blockedMS
	// Like any lease_held refusal, it has the queue's length and the time waited, here 0. The block is shown as a
	// grace.
	return &problem.Error{Code: wire.CodeLeaseHeld, Detail: blockedDetail(name, ms), GraceMS: &ms, QueueLength: new(uint64(queued)), WaitedMS: new(uint64)}
}

// explainBlock returns the refusal of an acquire. If a block caused the refusal, it first rewrites the detail to say
// so. To the state machine, a block looks like a grace.
func (s *Service) explainBlock(ctx context.Context, name string, refusal error) error {
	if p, ok := errors.AsType[*problem.Error](refusal); ok && p.GraceMS != nil {
		if ms := s.blockedMS(ctx, name); ms > 0 {
			p.Detail = blockedDetail(name, ms)
		}
	}
	return refusal
}

// blockedMS returns for how many more milliseconds a name is blocked, or 0. It uses a stale read, so call it just
// after a linearizable read or an applied entry has proved that this node's state is current.
func (s *Service) blockedMS(ctx context.Context, name string) (ms uint64) {
	_, _ = s.node.Read(ctx, StaleRead, func(s *fsm.State) { ms = s.BlockedMS(name) }) // fails only on a removed or replaced node
	return ms
}

func blockedDetail(name string, ms uint64) string {
	return fmt.Sprintf("a lease from before a restore or recovery blocks %s for another %s; if its holder has stopped, an admin can end that with 'fencepost unblock'", name, readableDuration(ms))
}
