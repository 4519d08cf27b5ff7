package client

import (
	"context"

	"fencepost/client/internal/call"
)

// Unblock frees one lease name, or all, after a restore or recovery. It needs admin permission.
//
// After a restore, a lease from before blocks its name until its TTL has run out, because its holder may
// still be working. Call Unblock only if those holders have stopped: storage that checks no tokens could
// otherwise get two writers. Unblock never ends a lease that was granted after the restore.
//
// While any member is older than version 0.3.0, the result counts only what the last attempt has freed.
func (c *Client) Unblock(ctx context.Context, which UnblockRequest) (*Unblocked, error) {
	req := call.Post("/v1/unblock")
	req.Ambiguous404 = true
	r := new(Unblocked)
	_, err := c.post(ctx, "unblock", &req, which, r)
	if err != nil {
		return nil, err
	}
	return r, nil
}
