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
//
// If Unblock is retried while any member is older than version 0.3.0, the result counts only the names that the last
// attempt has unblocked.
func (c *Client) Unblock(ctx context.Context, which UnblockRequest) (*Unblocked, error) {
	req := call.Post("/v1/unblock")
	req.Ambiguous404 = true // an older node lacks this route, so its 404 says nothing about earlier attempts
	r := new(Unblocked)
	_, err := c.post(ctx, "unblock", &req, which, r)
	if err != nil {
		return nil, err
	}
	return r, nil
}
