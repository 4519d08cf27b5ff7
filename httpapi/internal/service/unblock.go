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

// Unblock ends the wait for leases from before a restore or recovery. It never ends a newer lease.
func (s *Service) Unblock(ctx context.Context, c *Caller, a Attempt, q wire.UnblockRequest) (r Result[*wire.Unblocked], err error) {
	if err := cmp.Or(c.Admin(), s.checkUnblock(q)); err != nil {
		return r, err
	}
	var key Key
	if !q.DryRun {
		if key, err = s.KeyAtLeader(a, 0); err != nil {
			return r, err
		}
	}
	var floor uint64
	if r.Meta, err = s.Read(ctx, a, false, func(s *fsm.State) { floor = s.RestoreFloor() }); err != nil {
		return r, err
	}
	r.Key = key.text
	r.Value = &wire.Unblocked{Leases: []wire.BlockedLease{}, DryRun: q.DryRun}
	if q.DryRun {
		return r, s.eachBlocked(ctx, q, func(found []fsm.Block, _ bool) (bool, error) {
			addBlocks(r.Value, found)
			return false, nil
		})
	}
	id := NewDigest("POST /v1/unblock").Text(q.Name).Request(key) // the name is empty for all
	err = s.eachBlocked(ctx, q, func(found []fsm.Block, more bool) (bool, error) {
		reply, err := s.unblock(ctx, a, &fsmpb.Unblock{RestoreFloor: floor, Principal: c.Principal, Request: id, More: more}, found)
		if err := (asked{caller: c, key: key}).verdict(reply, err); err != nil {
			return false, err
		}
		r.Index = max(r.Index, reply.Index)
		return addFreed(r.Value, found, reply.Outcome), nil
	})
	if err != nil && r.Value.Count > 0 && !errors.Is(err, cluster.ErrOutcomeUnknown) { // "nothing has changed" is over (P10)
		err = fmt.Errorf("%w: %d names were freed, and then: %v", cluster.ErrOutcomeUnknown, r.Value.Count, err)
	}
	c.auditUnblock(q, r.Value, err)
	return r, err
}

func addBlocks(answer *wire.Unblocked, blocks []fsm.Block) {
	answer.Count += uint64(len(blocks))
	for _, b := range blocks[:min(len(blocks), unblockedShown-len(answer.Leases))] {
		answer.Leases = append(answer.Leases, wire.BlockedLease{Name: b.Name, Holder: b.Holder, BlockedMS: b.LeftMS})
	}
}

// addFreed brings the answer up to date with the outcome of one entry. finished says that the request needs no other.
func addFreed(answer *wire.Unblocked, found []fsm.Block, o *fsmpb.Outcome) (finished bool) {
	total := o.Unblocking
	if total == nil { // a member is older than log format 4, so the cluster remembers nothing
		addBlocks(answer, slices.DeleteFunc(found, func(b fsm.Block) bool {
			_, freed := slices.BinarySearch(o.Unblocked, b.Name)
			return !freed
		}))
		return false
	}
	answer.Count = total.Count
	answer.Leases = answer.Leases[:0]
	for _, n := range total.Names {
		answer.Leases = append(answer.Leases, wire.BlockedLease{Name: n.Name, Holder: n.Holder, BlockedMS: n.BlockedMs})
	}
	return !total.More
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

// eachBlocked calls do with the blocked names that q asks for, as many at a time as fit one entry, until do
// has finished. The last call has more set to false, and may have no names.
// It reads this node's state, which the caller has proved to be current.
func (s *Service) eachBlocked(ctx context.Context, q wire.UnblockRequest, do func(found []fsm.Block, more bool) (finished bool, err error)) error {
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
		if err != nil {
			return err
		}
		more := next != ""
		if len(found) > 0 || !more {
			if finished, err := do(found, more); err != nil || finished || !more {
				return err
			}
		}
		after = next
	}
}

// unblock proposes one entry, for these names.
func (s *Service) unblock(ctx context.Context, a Attempt, command *fsmpb.Unblock, found []fsm.Block) (reply cluster.Reply[*fsmpb.Outcome], err error) {
	node, ok := s.node.(unblocker)
	switch {
	case !ok && len(found) == 0:
		return cluster.Reply[*fsmpb.Outcome]{Outcome: &fsmpb.Outcome{}}, nil
	case !ok:
		return reply, problem.New(wire.CodeNotReady, "this node cannot unblock names")
	}
	for _, b := range found {
		command.Names = append(command.Names, b.Name)
	}
	return node.Unblock(ctx, a.Received, command)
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
