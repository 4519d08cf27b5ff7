package cluster

import (
	"context"
	"time"

	"fencepost/fsm"
	"fencepost/fsm/fsmpb"
)

// DeletePrefix proposes one step of a deletion by prefix. It makes room, so full data or memory
// don't refuse it.
func (n *Node) DeletePrefix(ctx context.Context, received time.Time, c *fsmpb.DeletePrefix) (reply Reply[*fsmpb.Outcome], err error) {
	n.machine.View(func(s *fsm.State) {
		switch {
		case !n.quotas.reserveFull(s, c.Principal), s.Remembers(c.Principal, c.Request):
		case c.AsOf != 0:
			c.Request = nil // a retry deletes nothing that the first attempt would not have
		default:
			err = n.quotas.requestsFull(s, c.Principal, nil)
		}
	})
	if err != nil {
		return reply, err
	}
	return n.proposer.propose(ctx, received, &fsmpb.Command{Op: &fsmpb.Command_DeletePrefix{DeletePrefix: c}})
}

// BackupSaved records that a client has just stored a whole backup.
func (n *Node) BackupSaved(ctx context.Context, received time.Time) (Reply[*fsmpb.Outcome], error) {
	c := &fsmpb.BackupSaved{UnixMs: uint64(max(0, n.restores.wall().UnixMilli()))}
	return n.proposer.propose(ctx, received, &fsmpb.Command{Op: &fsmpb.Command_BackupSaved{BackupSaved: c}})
}
