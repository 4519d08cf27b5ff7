package client

import (
	"context"
	"net/url"
	"strconv"
	"time"

	"fencepost/httpapi/wire"
)

// Past selects a part of a history. The zero Past is the newest 100 holders and refusals.
type Past struct {
	Since time.Time // leaves out what ended before
	Limit int       // of holders, and of refusals; at most 1,000
	Stale bool      // a node answers without catching up, also if there is no leader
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

// History reads who held a lease, and which of its writes were refused. Its Gaps say what may be missing.
func (c *Client) History(ctx context.Context, name string, p Past) (*wire.History, error) {
	h := new(wire.History)
	if _, err := c.into(ctx, readCall("read the history of "+name, withQuery("/v1/history/"+escape(name), p.query())), h); err != nil {
		return nil, err
	}
	return h, nil
}

// Refusals lists the newest refused writes whose key or lease begins with prefix.
func (c *Client) Refusals(ctx context.Context, prefix string, p Past) (*wire.Refusals, error) {
	r, v := new(wire.Refusals), p.query()
	v.Set("prefix", prefix)
	if _, err := c.into(ctx, readCall("list refused writes", withQuery("/v1/refusals", v)), r); err != nil {
		return nil, err
	}
	return r, nil
}
