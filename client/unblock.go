package client

import (
	"context"

	"fencepost/httpapi/wire"
)

// The documents of Unblock.
type (
	UnblockRequest = wire.UnblockRequest
	Unblocked      = wire.Unblocked
)

// Unblock frees one name, or all, that leases from before a restore or recovery still block.
// It is for admins. The former holders must have stopped: what checks no tokens could
// otherwise get a second holder. It never ends a lease that was granted since. While a member is
// older than 0.3.0, the answer counts only what the last attempt has freed.
func (c *Client) Unblock(ctx context.Context, which UnblockRequest) (*Unblocked, error) {
	q, err := jsonCall("unblock", "/v1/unblock", which)
	if err != nil {
		return nil, err
	}
	q.ambiguous404 = true
	r := new(Unblocked)
	if _, err := c.into(ctx, q, r); err != nil {
		return nil, err
	}
	return r, nil
}
