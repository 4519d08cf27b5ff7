package client

import (
	"context"
	"errors"
	"net/url"
	"time"

	"fencepost/client/internal/call"
)

// This file has the stale reads: reads that one node answers from its own state, which may be outdated.
// They have nothing to do with stale tokens.

// GetStale is [Client.Get], but one node answers alone. So it works without a majority, and may miss recent writes.
// lag says how long ago that node last had all changes. It is set even if the error is [ErrNotFound].
//
// A node that has not caught up since its start can't tell its lag, so the client asks another node.
// If no node can answer, the error is [ErrUnavailable].
func (c *Client) GetStale(ctx context.Context, key string) (k *Key, lag time.Duration, err error) {
	k, answer, err := c.getKey(ctx, key, call.GetStale(call.KeyPath(key), url.Values{}))
	return k, lagOf(answer, err), err
}

// ListStale is [Client.List], read as by [Client.GetStale]. Each page has its own lag.
func (c *Client) ListStale(ctx context.Context, p Page, values bool) (keys []*Key, next string, lag time.Duration, err error) {
	keys, next, answer, err := c.listKeys(ctx, call.GetStale("/v1/kv", p.keysQuery(values)))
	return keys, next, lagOf(answer, err), err
}

// GetLeaseStale is [Client.GetLease], read as by [Client.GetStale]. The holder that it names may have lost the lease.
func (c *Client) GetLeaseStale(ctx context.Context, name string) (l *LeaseStatus, lag time.Duration, err error) {
	return getStale[LeaseStatus](ctx, c, "get lease "+name, call.GetStale(call.LeasePath(name), url.Values{}))
}

// ListLeasesStale is [Client.ListLeases], read as by [Client.GetStale]. Each page has its own lag.
func (c *Client) ListLeasesStale(ctx context.Context, p Page) (list *LeaseList, lag time.Duration, err error) {
	return getStale[LeaseList](ctx, c, "list leases", call.GetStale("/v1/leases", p.query()))
}

// getStale makes a stale read, and returns the decoded answer and the node's lag.
func getStale[T any](ctx context.Context, c *Client, what string, req call.Request) (*T, time.Duration, error) {
	document := new(T)
	answer, err := c.do(ctx, what, &req, document)
	if err != nil {
		return nil, lagOf(answer, err), err
	}
	return document, answer.Lag, nil
}

// lagOf returns the lag that the node reported, whether with its answer or with a refusal such as ErrNotFound.
func lagOf(answer call.Answer, err error) time.Duration {
	if refusal, ok := errors.AsType[*Error](err); ok {
		return refusal.lag
	}
	return answer.Lag
}
