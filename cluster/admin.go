package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// upkeepRequests is how many remembered requests an admin's upkeep may add to a table that is full even
// for deletes and releases. So it works on a full cluster, and its retries still get the first outcome (P11).
const upkeepRequests = 10_000

// DeletePrefix proposes one step of a deletion by prefix. It makes room, so full data or memory
// don't refuse it.
func (n *Node) DeletePrefix(ctx context.Context, received time.Time, c *fsmpb.DeletePrefix) (reply Reply[*fsmpb.Outcome], err error) {
	command := &fsmpb.Command{Op: &fsmpb.Command_DeletePrefix{DeletePrefix: c}}
	if err := n.proposer.mayPropose(command); err != nil {
		return reply, err
	}
	if err := n.checkUpkeepRoom(c.Principal, c.Request); err != nil {
		return reply, err
	}
	if err := n.checkOwners(ctx, c); err != nil {
		return reply, err
	}
	return n.proposer.propose(ctx, received, command)
}

// checkOwners refuses a step that could take a key from its owner (P16). That needs a member older than log format 4.
func (n *Node) checkOwners(ctx context.Context, c *fsmpb.DeletePrefix) error {
	if n.members.recordFormat(ctx) {
		return nil
	}
	var atRisk *fsm.Key
	n.machine.View(func(s *fsm.State) {
		keys, _ := s.PlanDeletion(c)
		if i := slices.IndexFunc(keys, s.LosesOwner); i >= 0 && s.Decided(c.Principal, c.Request) == nil {
			atRisk = keys[i]
		}
	})
	if atRisk == nil {
		return nil
	}
	name, lowest := oldestMember(n.machine, n.life.member.Load())
	if lowest >= fsm.SinceUseFormat {
		return ErrNoLeader // recording the format has failed
	}
	return fmt.Errorf("key %q would lose its owner while lease %q is in use, so release that lease, or: %w",
		atRisk.Key, atRisk.Lease, &NotUnderstoodError{name, lowest, fsm.SinceUseFormat})
}

// Unblock proposes to free names that leases from before a restore or recovery block. Its request
// is remembered only if all members understand log format 4.
func (n *Node) Unblock(ctx context.Context, received time.Time, c *fsmpb.Unblock) (reply Reply[*fsmpb.Outcome], err error) {
	if !n.proposer.allUnderstand(fsm.SinceUseFormat) {
		c = &fsmpb.Unblock{Names: c.Names, RestoreFloor: c.RestoreFloor}
		if len(c.Names) == 0 {
			return Reply[*fsmpb.Outcome]{Outcome: &fsmpb.Outcome{}}, nil
		}
	}
	if err := n.checkUpkeepRoom(c.Principal, c.Request); err != nil {
		return reply, err
	}
	return n.proposer.propose(ctx, received, &fsmpb.Command{Op: &fsmpb.Command_Unblock{Unblock: c}})
}

// RecordBackup records that a client has just stored a whole backup, and sets the command's time. Its
// request is remembered only if all members understand log format 4.
func (n *Node) RecordBackup(ctx context.Context, received time.Time, c *fsmpb.BackupSaved) (reply Reply[*fsmpb.Outcome], err error) {
	if !n.proposer.allUnderstand(fsm.SinceUseFormat) {
		c = &fsmpb.BackupSaved{}
	}
	n.machine.View(func(s *fsm.State) {
		// It needs no admin, so it must not use up the room of an admin's upkeep.
		if c.Request != nil && n.quotas.reserveFull(s, c.Principal) && !s.Remembers(c.Principal, c.Request) {
			err = n.quotas.requestsFull(s, c.Principal, c.Request)
		}
	})
	if err != nil {
		return reply, err
	}
	c.UnixMs = uint64(max(0, n.restores.wall().UnixMilli()))
	return n.proposer.propose(ctx, received, &fsmpb.Command{Op: &fsmpb.Command_BackupSaved{BackupSaved: c}})
}

// checkUpkeepRoom refuses an admin's request if its outcome can't be remembered.
func (n *Node) checkUpkeepRoom(principal string, id *fsmpb.Request) (err error) {
	n.machine.View(func(s *fsm.State) {
		full := s.Counts().Requests >= n.cfg.MaxRequests+n.cfg.ReservedRequests+upkeepRequests
		if full && id != nil && !s.Remembers(principal, id) {
			err = n.quotas.requestsFull(s, principal, id)
		}
	})
	return err
}
