package memcluster

import (
	"context"
	"time"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
)

func (n *Node) Unblock(_ context.Context, _ time.Time, c *fsmpb.Unblock) (cluster.Reply[*fsmpb.Outcome], error) {
	return n.Apply(&fsmpb.Command{Op: &fsmpb.Command_Unblock{Unblock: c}}), nil
}

func (n *Node) DeletePrefix(_ context.Context, _ time.Time, c *fsmpb.DeletePrefix) (cluster.Reply[*fsmpb.Outcome], error) {
	return n.Apply(&fsmpb.Command{Op: &fsmpb.Command_DeletePrefix{DeletePrefix: c}}), nil
}

func (n *Node) RecordBackup(_ context.Context, received time.Time, c *fsmpb.BackupSaved) (cluster.Reply[*fsmpb.Outcome], error) {
	c.UnixMs = uint64(received.UnixMilli())
	return n.Apply(&fsmpb.Command{Op: &fsmpb.Command_BackupSaved{BackupSaved: c}}), nil
}

// CheckUnderstood succeeds, because all nodes run this version.
func (n *Node) CheckUnderstood(uint32) error { return nil }
