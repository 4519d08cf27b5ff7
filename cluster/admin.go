package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// This file has the maintenance requests:
//   - deleting keys by prefix;
//   - unblocking lease names. A restore or recovery ends all leases, but blocks their names for as long as the former
//     holders could still count on them. An admin can lift these blocks early;
//   - recording that a backup was saved.
//
// In each command, the field Request has the idempotency key, and is nil if there is none. fsm.SinceUseFormat is log
// format 4, the first that the leader can record in the state (logformat.go).

// maintenanceRequests is a last reserve of remembered requests, which only an admin's maintenance may use. It comes on
// top of Config.MaxRequests and Config.ReservedRequests. So maintenance works on a full cluster, and its retries still
// get the first outcome (P11).
const maintenanceRequests = 10_000

// DeletePrefix proposes one step of a deletion by prefix, which deletes a limited number of keys. Deleting frees
// space, so the quotas on data and memory don't apply.
func (n *Node) DeletePrefix(ctx context.Context, received time.Time, c *fsmpb.DeletePrefix) (reply Reply[*fsmpb.Outcome], err error) {
	command := &fsmpb.Command{Op: &fsmpb.Command_DeletePrefix{DeletePrefix: c}}
	if err := n.proposer.mayPropose(command); err != nil {
		return reply, err
	}
	if err := n.checkMaintenanceRoom(c.Principal, c.Request); err != nil {
		return reply, err
	}
	if err := n.checkOwners(ctx, c); err != nil {
		return reply, err
	}
	return n.proposer.propose(ctx, received, command)
}

// checkOwners refuses a step of a deletion that could make a key lose its owner while the owning lease can still
// write (P16). Once the cluster has recorded log format 4, a deleted key keeps such an owner, and no check is needed.
// So checkOwners first tries to record the format, which fails while a member runs an older version.
func (n *Node) checkOwners(ctx context.Context, c *fsmpb.DeletePrefix) error {
	if n.members.recordFormat(ctx) {
		return nil
	}
	var atRisk *fsm.Key
	n.machine.View(func(s *fsm.State) {
		keys, _ := s.PlanDeletion(c)
		// A retry of a step that was already decided deletes nothing more, and so is safe.
		if i := slices.IndexFunc(keys, s.LosesOwner); i >= 0 && s.Decided(c.Principal, c.Request) == nil {
			atRisk = keys[i]
		}
	})
	if atRisk == nil {
		return nil
	}
	name, lowest := oldestMember(n.machine, n.life.member.Load())
	if lowest >= fsm.SinceUseFormat {
		return ErrNoLeader // no member is too old, so the proposal to record the format has failed
	}
	return fmt.Errorf("key %q would lose its owner while lease %q is in use, so release that lease, or: %w",
		atRisk.Key, atRisk.Lease, &NotUnderstoodError{name, lowest, fsm.SinceUseFormat})
}

// Unblock proposes to free lease names that are blocked by leases from before a restore or recovery. The request
// is remembered only if all members understand log format 4.
func (n *Node) Unblock(ctx context.Context, received time.Time, c *fsmpb.Unblock) (reply Reply[*fsmpb.Outcome], err error) {
	if !n.proposer.allUnderstand(fsm.SinceUseFormat) {
		// Leave out the fields that older members don't know. RestoreFloor says which restore or recovery is meant.
		c = &fsmpb.Unblock{Names: c.Names, RestoreFloor: c.RestoreFloor}
		if len(c.Names) == 0 { // nothing to unblock, so succeed without an entry
			return Reply[*fsmpb.Outcome]{Outcome: &fsmpb.Outcome{}}, nil
		}
	}
	if err := n.checkMaintenanceRoom(c.Principal, c.Request); err != nil {
		return reply, err
	}
	return n.proposer.propose(ctx, received, &fsmpb.Command{Op: &fsmpb.Command_Unblock{Unblock: c}})
}

// RecordBackup records that a client has just stored a complete backup. It sets the command's time from the wall
// clock. The request is remembered only if all members understand log format 4.
func (n *Node) RecordBackup(ctx context.Context, received time.Time, c *fsmpb.BackupSaved) (reply Reply[*fsmpb.Outcome], err error) {
	if !n.proposer.allUnderstand(fsm.SinceUseFormat) {
		// Leave out the fields that older members don't know.
		c = &fsmpb.BackupSaved{}
	}
	n.machine.View(func(s *fsm.State) {
		// Refuse a new request with an idempotency key if even Config.ReservedRequests is used up. A caller need not
		// be an admin to record a backup, so this request must not use maintenanceRequests.
		if c.Request != nil && n.quotas.reserveFull(s, c.Principal) && !s.Remembers(c.Principal, c.Request) {
			err = n.quotas.requestsFull(s, c.Principal, c.Request)
		}
	})
	if err != nil {
		return reply, err
	}
	c.UnixMs = uint64(max(0, n.cfg.WallClock().UnixMilli()))
	return n.proposer.propose(ctx, received, &fsmpb.Command{Op: &fsmpb.Command_BackupSaved{BackupSaved: c}})
}

// checkMaintenanceRoom refuses an admin's new request if the state has no capacity left to remember its outcome.
func (n *Node) checkMaintenanceRoom(principal string, id *fsmpb.Request) (err error) {
	n.machine.View(func(s *fsm.State) {
		full := s.Counts().Requests >= n.cfg.MaxRequests+n.cfg.ReservedRequests+maintenanceRequests
		if full && id != nil && !s.Remembers(principal, id) {
			err = n.quotas.requestsFull(s, principal, id)
		}
	})
	return err
}
