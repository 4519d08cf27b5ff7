package client

import (
	"context"

	"fencepost/client/internal/call"
)

// Unblock lets one lease, or all, be acquired again right after a restore or recovery. It needs admin permission.
//
// A restore or recovery ends all leases, but their holders may still be working. So each such lease "blocks" its
// name: nobody can acquire it until the lease's TTL and grace would have ended. Unblock ends that wait.
// Call it only if those holders have stopped: storage that checks no tokens could otherwise get two writers.
// It never ends a lease that was granted after the restore or recovery.
func (c *Client) Unblock(ctx context.Context, which UnblockRequest) (*Unblocked, error) {
	req := call.Post("/v1/unblock")
	r := new(Unblocked)
	_, err := c.post(ctx, "unblock", &req, which, r)
	if err != nil {
		return nil, err
	}
	return r, nil
}
