package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"fencepost/client"
	"fencepost/cmd/fencepost/internal/display"
	"fencepost/cmd/fencepost/internal/options"
)

// A reading makes the reads of a command that has --stale, and keeps their greatest lag.
type reading struct {
	stale bool
	lagDocument
}

// lagDocument is what --stale adds to a command's JSON.
type lagDocument struct {
	LagMS *uint64 `json:"lag_ms,omitempty"` // nil: no stale read was answered
}

func (r *reading) flags(c *cobra.Command) {
	c.Flags().BoolVar(&r.stale, "stale", false, "let a node answer that may be behind, or has no leader; stderr says how far behind; not from the environment")
	// A script that sets FENCEPOST_STALE for 'history' still needs linearizable reads here.
	options.Declare(c.Flags(), "stale", options.NoVariable)
}

func (r *reading) key(ctx context.Context, c *client.Client, key string) (*client.Key, error) {
	if !r.stale {
		return c.Get(ctx, key)
	}
	k, lag, err := c.GetStale(ctx, key)
	r.noteLag(lag, err)
	return k, err
}

func (r *reading) keys(ctx context.Context, c *client.Client, p client.Page, values bool) ([]*client.Key, string, error) {
	if !r.stale {
		return c.List(ctx, p, values)
	}
	keys, next, lag, err := c.ListStale(ctx, p, values)
	r.noteLag(lag, err)
	return keys, next, err
}

func (r *reading) lease(ctx context.Context, c *client.Client, name string) (*client.LeaseStatus, error) {
	if !r.stale {
		return c.GetLease(ctx, name)
	}
	l, lag, err := c.GetLeaseStale(ctx, name)
	r.noteLag(lag, err)
	return l, err
}

func (r *reading) leases(ctx context.Context, c *client.Client, p client.Page) (*client.LeaseList, error) {
	if !r.stale {
		return c.ListLeases(ctx, p)
	}
	list, lag, err := c.ListLeasesStale(ctx, p)
	r.noteLag(lag, err)
	return list, err
}

func (r *reading) noteLag(lag time.Duration, err error) {
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return
	}
	if r.LagMS == nil {
		r.LagMS = new(uint64)
	}
	*r.LagMS = max(*r.LagMS, uint64(lag.Milliseconds()))
}

// tellLag leaves stdout to the data.
func (r *reading) tellLag(env *environment) {
	if r.LagMS != nil {
		fmt.Fprintf(env.stderr, "This is a stale read: it may be %s behind.\n", display.Millis(*r.LagMS))
	}
}
