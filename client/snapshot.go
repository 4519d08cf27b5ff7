package client

import (
	"context"
	"fmt"
	"io"

	"fencepost/client/internal/call"
	"fencepost/httpapi/wire"
)

// A Backup is a backup that is being downloaded. Read it to the end, and then close it.
//
// If the download is cut off, Read returns an error other than [io.EOF]. The data ends with a checksum,
// which this package does not verify. To verify it, run "fencepost snapshot inspect".
type Backup struct {
	io.ReadCloser
	Index uint64 // the backup has all changes up to this index
	Node  string // the name of the node that sends it
}

// Backup starts to download a backup from any node. It is retried like other calls until a node begins
// to send. After that, only ctx limits the download.
func (c *Client) Backup(ctx context.Context) (*Backup, error) {
	resp, err := c.caller.Download(ctx, "/v1/snapshot")
	if err != nil {
		return nil, callError("take a backup", err)
	}
	return &Backup{ReadCloser: resp.Body, Index: call.Index(resp), Node: resp.Header.Get(wire.HeaderNode)}, nil
}

// BackupSaved tells the cluster that you have stored and verified its backup at this index. That sets the
// metric for the time of the last backup. It is safe to repeat.
func (c *Client) BackupSaved(ctx context.Context, clusterID string, index uint64) error {
	req := call.Post("/v1/snapshot/saved")
	_, err := c.post(ctx, "record the backup", &req, wire.BackupSavedRequest{ClusterID: clusterID, Index: index}, new(wire.BackupSaved))
	return err
}

// RestoreOptions are the options of [Client.Restore].
type RestoreOptions struct {
	// Force allows restoring a backup that was taken from another cluster.
	Force bool
	// Above makes all later tokens greater than this. Set it if your storage has seen tokens
	// that neither the cluster nor the backup knows of.
	Above uint64
	// A restore makes later tokens jump to a higher number, which depends on Above and on the leader's clock. Tokens
	// end at 2^53, so the cluster refuses a jump that uses up more than half of them. ConfirmJump allows it.
	ConfirmJump bool
}

// Restore replaces the contents of the cluster with a backup of size bytes. All leases end, and all earlier
// tokens are refused from then on. For each attempt, Restore calls open to read the backup from its start,
// and closes the reader afterwards.
//
// It is retried like other changes, and applied only once. An upload may take as long as ctx allows, while the
// node is alive. So the limit on retries, [WithPatience], is extended by the duration of the longest attempt.
func (c *Client) Restore(ctx context.Context, size int64, open func() (io.ReadCloser, error), o RestoreOptions) (*Restored, error) {
	path := fmt.Sprintf("/v1/snapshot/restore?force=%t&above=%d&confirm_jump=%t", o.Force, o.Above, o.ConfirmJump)
	// Key is the idempotency key from WithIdempotencyKey. If it is empty, the call creates one.
	restored, err := c.caller.Restore(ctx, call.Upload{Path: path, Key: appIdempotencyKey(ctx), Size: size, Open: open})
	return restored, callError("restore a backup", err)
}
