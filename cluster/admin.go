package cluster

import (
	"cmp"
	"context"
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
// In each command, the field Request has the idempotency key, and is nil if there is none.

// DeletePrefix proposes one step of a deletion by prefix, which deletes a limited number of keys. Deleting frees
// space, so the quotas on data and memory don't apply.
func (n *Node) DeletePrefix(ctx context.Context, received time.Time, c *fsmpb.DeletePrefix) (reply Reply[*fsmpb.Outcome], err error) {
	command := &fsmpb.Command{Op: &fsmpb.Command_DeletePrefix{DeletePrefix: c}}
	if err := n.proposer.mayPropose(command); err != nil {
		return reply, err
	}
	if err := n.quotas.CheckMaintenanceRoom(c.Principal, c.Request); err != nil {
		return reply, err
	}
	if err := n.checkOwnersAreKept(ctx); err != nil {
		return reply, err
	}
	return n.proposer.propose(ctx, received, command)
}

// checkOwnersAreKept refuses a deletion until the cluster has recorded log format 4. Only from then on does a deleted
// key keep its owner while that lease can still write (P16). It first tries to record the format.
func (n *Node) checkOwnersAreKept(ctx context.Context) error {
	if n.members.recordedFormat() >= fsm.SinceUseFormat || n.members.recordFormat(ctx) {
		return nil
	}
	// If no member is too old, the proposal to record the format has failed.
	return cmp.Or(n.CheckUnderstood(fsm.SinceUseFormat), ErrNoLeader)
}

// Unblock proposes to free lease names that are blocked by leases from before a restore or recovery.
func (n *Node) Unblock(ctx context.Context, received time.Time, c *fsmpb.Unblock) (reply Reply[*fsmpb.Outcome], err error) {
	if err := n.quotas.CheckMaintenanceRoom(c.Principal, c.Request); err != nil {
		return reply, err
	}
	return n.proposer.propose(ctx, received, &fsmpb.Command{Op: &fsmpb.Command_Unblock{Unblock: c}})
}

// RecordBackup records that a client has just stored a complete backup. It sets the command's time from the wall
// clock.
func (n *Node) RecordBackup(ctx context.Context, received time.Time, c *fsmpb.BackupSaved) (reply Reply[*fsmpb.Outcome], err error) {
	// A caller need not be an admin to record a backup, so this request must not use the room for maintenance.
	if err := n.quotas.CheckReserve(c.Principal, c.Request); err != nil {
		return reply, err
	}
	c.UnixMs = uint64(max(0, n.cfg.WallClock().UnixMilli()))
	return n.proposer.propose(ctx, received, &fsmpb.Command{Op: &fsmpb.Command_BackupSaved{BackupSaved: c}})
}
