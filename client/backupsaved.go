package client

import (
	"context"

	"fencepost/httpapi/wire"
)

// BackupSaved tells the cluster that its backup at this index has been stored and verified. Only
// that sets the metric of the last backup's time. It may be repeated.
func (c *Client) BackupSaved(ctx context.Context, clusterID string, index uint64) error {
	q, err := jsonCall("record the backup", "/v1/snapshot/saved", wire.BackupSavedRequest{ClusterID: clusterID, Index: index})
	if err != nil {
		return err
	}
	q.ambiguous404 = true
	_, err = c.into(ctx, q, new(wire.BackupSaved))
	return err
}
