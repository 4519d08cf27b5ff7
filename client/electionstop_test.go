package client

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"fencepost/scripts/testkit/bubble"
)

func TestRunJudgesTheWorkOfADoInsideLeadAfterClose(t *testing.T) {
	for _, tc := range []struct {
		name   string
		work   func(ctx context.Context, c *Client, inner, outer *Lease) error
		failed bool
	}{
		{"the context's error", func(ctx context.Context, _ *Client, _, _ *Lease) error { return ctx.Err() }, false},
		{"an error of its own", func(context.Context, *Client, *Lease, *Lease) error { return errFinished }, true},
		{"a checkpoint", func(ctx context.Context, c *Client, inner, _ *Lease) error {
			_, err := c.Put(inner.Context(), "k", nil, inner.Guard(Held))
			return errors.Join(ctx.Err(), err)
		}, true},
		{"the loss of the leader's lease", func(ctx context.Context, _ *Client, _, outer *Lease) error {
			return errors.Join(ctx.Err(), outer.Err())
		}, true},
	} {
		bubble.Test(t, func(t *testing.T) {
			_, nodes := newCluster(t)
			c, _ := connect(t, nodes)
			ctx, stop := context.WithCancel(t.Context())

			err := NewElection(c, "e").Run(ctx, "v", func(ctx context.Context, outer *Lease) error {
				return c.Do(ctx, "job", func(ctx context.Context, inner *Lease) error {
					stop()
					c.Close()
					return tc.work(ctx, c, inner, outer)
				})
			})

			if failed := err != nil; failed != tc.failed {
				t.Errorf("%s: got %v", tc.name, err)
			}
		})
	}
}

func TestRunTellsAnOrdinaryWriteFromALastOneAfterALoss(t *testing.T) {
	type write func(ctx context.Context, c *Client, l *Lease) error
	put := func(ctx context.Context, c *Client, l *Lease) error {
		_, err := c.Put(ctx, "k", nil, l.Guard(Held))
		return fmt.Errorf("save: %w", err)
	}
	for _, tc := range []struct {
		name   string
		write  write
		failed bool
	}{
		{"under the context of lead", put, false},
		{"under a child of it", func(ctx context.Context, c *Client, l *Lease) error {
			step, cancel := context.WithTimeout(ctx, time.Hour)
			defer cancel()
			return put(step, c, l)
		}, false},
		{"with a bare token", func(ctx context.Context, c *Client, l *Lease) error {
			_, err := c.Put(ctx, "k", nil, Write{Token: l.Token()})
			return err
		}, false},
		{"under the lease's context", func(_ context.Context, c *Client, l *Lease) error { return put(l.Context(), c, l) }, true},
		{"without the cancellation", func(ctx context.Context, c *Client, l *Lease) error {
			return put(context.WithoutCancel(ctx), c, l)
		}, true},
		{"beside a last one", func(ctx context.Context, c *Client, l *Lease) error {
			return errors.Join(put(ctx, c, l), put(l.Context(), c, l))
		}, true},
	} {
		for _, underWay := range []bool{false, true} {
			bubble.Test(t, func(t *testing.T) {
				_, nodes := newCluster(t)
				c, network := connect(t, nodes)
				ctx, stop := context.WithCancel(t.Context())

				err := NewElection(c, "e", TTL(ttl)).Run(ctx, "v", func(ctx context.Context, l *Lease) error {
					defer stop()
					network.set(blackHole)
					if !underWay {
						<-l.Lost()
						stop()
					}
					return tc.write(ctx, c, l)
				})

				if failed := err != nil; failed != tc.failed {
					t.Errorf("%s, under way at the loss %t: got %v", tc.name, underWay, err)
				}
			})
		}
	}
}
