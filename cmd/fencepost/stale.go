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

// A storeReader performs the reads of a subcommand that has the flag --stale. Without the flag, its reads are
// linearizable. With it, they are stale reads: any node answers alone, and reports its lag, which is how far behind
// the cluster it may be. The reader keeps the greatest lag of all its reads, to show it to the user.
type storeReader struct {
	stale bool // --stale
	lagDocument
}

// lagDocument is what --stale adds to a command's JSON.
type lagDocument struct {
	LagMS *uint64 `json:"lag_ms,omitempty"` // nil if no stale read was answered
}

// register adds --stale to c.
func (r *storeReader) register(c *cobra.Command) {
	c.Flags().BoolVar(&r.stale, "stale", false, "let a node answer that may be behind, or has no leader; stderr says how far behind; not from the environment")
	// NoVariable makes this flag ignore FENCEPOST_STALE. 'fencepost history' has its own --stale, which does read
	// that variable, and a script that sets it for history still needs linearizable reads here.
	options.Declare(c.Flags(), "stale", options.NoVariable)
}

// The next four methods each make one read: a linearizable one, or with --stale a stale one, whose lag they record.

func (r *storeReader) key(ctx context.Context, c *client.Client, key string) (*client.Key, error) {
	if !r.stale {
		return c.Get(ctx, key)
	}
	k, lag, err := c.GetStale(ctx, key)
	r.recordLag(lag, err)
	return k, err
}

// keys returns one page of keys, with their values if values is true. The string is where the next page begins, or
// "".
func (r *storeReader) keys(ctx context.Context, c *client.Client, p client.Page, values bool) ([]*client.Key, string, error) {
	if !r.stale {
		return c.List(ctx, p, values)
	}
	keys, next, lag, err := c.ListStale(ctx, p, values)
	r.recordLag(lag, err)
	return keys, next, err
}

func (r *storeReader) lease(ctx context.Context, c *client.Client, name string) (*client.LeaseStatus, error) {
	if !r.stale {
		return c.GetLease(ctx, name)
	}
	l, lag, err := c.GetLeaseStale(ctx, name)
	r.recordLag(lag, err)
	return l, err
}

func (r *storeReader) leases(ctx context.Context, c *client.Client, p client.Page) (*client.LeaseList, error) {
	if !r.stale {
		return c.ListLeases(ctx, p)
	}
	list, lag, err := c.ListLeasesStale(ctx, p)
	r.recordLag(lag, err)
	return list, err
}

// recordLag keeps the lag of a stale read if it is the greatest so far. A failed read has no lag, but "not found" is
// an answer, and has one.
func (r *storeReader) recordLag(lag time.Duration, err error) {
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return
	}
	if r.LagMS == nil {
		r.LagMS = new(uint64)
	}
	*r.LagMS = max(*r.LagMS, uint64(lag.Milliseconds()))
}

// printLag prints the greatest lag, if there was a stale read. It uses stderr, so that stdout has only the data.
func (r *storeReader) printLag(env *environment) {
	if r.LagMS != nil {
		fmt.Fprintf(env.stderr, "This is a stale read: it may be %s behind.\n", display.Millis(*r.LagMS))
	}
}
