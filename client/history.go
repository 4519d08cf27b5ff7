package client

import (
	"context"
	"net/url"
	"strconv"
	"time"

	"fencepost/client/internal/call"
	"fencepost/httpapi/wire"
)

// Past selects how much [Client.History] and [Client.Refusals] return.
// The zero Past selects the newest 100 holders and refusals.
type Past struct {
	Since time.Time // leaves out what ended before this time
	Limit int       // how many holders, and how many refused writes, to return at most; up to 1,000, and 0 means 100
	Stale bool      // lets a node answer from its own records, even if the cluster has no leader
}

func (p Past) query() url.Values {
	v := url.Values{}
	if !p.Since.IsZero() {
		v.Set("since", p.Since.UTC().Format(wire.TimeFormat))
	}
	if p.Limit != 0 {
		v.Set("limit", strconv.Itoa(p.Limit))
	}
	if p.Stale {
		v.Set("consistency", "stale")
	}
	return v
}

// History returns who held a lease, and which of its writes were refused.
// The result's field Gaps lists the periods for which records may be missing.
func (c *Client) History(ctx context.Context, name string, p Past) (*History, error) {
	return get[History](ctx, c, "read the history of "+name, call.Get("/v1/history/"+call.Escape(name), p.query()))
}

// Refusals returns the newest refused writes whose key or lease begins with prefix.
func (c *Client) Refusals(ctx context.Context, prefix string, p Past) (*Refusals, error) {
	query := p.query()
	query.Set("prefix", prefix)
	return get[Refusals](ctx, c, "list refused writes", call.Get("/v1/refusals", query))
}
