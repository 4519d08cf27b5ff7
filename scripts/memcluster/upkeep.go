package memcluster

import (
	"context"
	"time"

	"fencepost/cluster"
	"fencepost/fsm/fsmpb"
)

func (n *Node) DeletePrefix(_ context.Context, _ time.Time, c *fsmpb.DeletePrefix) (cluster.Reply[*fsmpb.Outcome], error) {
	return n.Apply(&fsmpb.Command{Op: &fsmpb.Command_DeletePrefix{DeletePrefix: c}}), nil
}

func (n *Node) BackupSaved(_ context.Context, received time.Time) (cluster.Reply[*fsmpb.Outcome], error) {
	return n.Apply(&fsmpb.Command{Op: &fsmpb.Command_BackupSaved{BackupSaved: &fsmpb.BackupSaved{UnixMs: uint64(received.UnixMilli())}}}), nil
}
