package client

import (
	"context"
	"strings"
	"testing"

	"fencepost/scripts/testkit/bubble"
)

// An error names what it is about, but not a whole megabyte of it.
func TestP15_ErrorsAreShort(t *testing.T) {
	long := "jobs/" + strings.Repeat("x é", 1<<18)
	if testing.Short() {
		long = "jobs/" + strings.Repeat("x é", 1<<12)
	}
	calls := map[string]func(context.Context, *Client) error{
		"acquire": func(ctx context.Context, c *Client) error { _, err := c.Acquire(ctx, long); return err },
		"ttl":     func(ctx context.Context, c *Client) error { _, err := c.Acquire(ctx, long, TTL(0)); return err },
		"renew":   func(ctx context.Context, c *Client) error { _, err := c.Renew(ctx, long, 5, 0); return err },
		"release": func(ctx context.Context, c *Client) error { _, err := c.Release(ctx, long, 5); return err },
		"lease":   func(ctx context.Context, c *Client) error { _, err := c.GetLease(ctx, long); return err },
		"put": func(ctx context.Context, c *Client) error {
			_, err := c.Put(ctx, long, nil, Write{Token: 5})
			return err
		},
		"get": func(ctx context.Context, c *Client) error { _, err := c.Get(ctx, long); return err },
		"list": func(ctx context.Context, c *Client) error {
			_, _, err := c.List(ctx, Page{Prefix: long}, false)
			return err
		},
		"remove": func(ctx context.Context, c *Client) error { return c.RemoveMember(ctx, long, false) },
		"watch": func(ctx context.Context, c *Client) error {
			for _, err := range c.Watch(ctx, Watch{Prefix: long}) {
				return err
			}
			return nil
		},
	}
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes, WithoutRetry())
		for _, f := range []fault{nil, reset} {
			net.set(f)
			for name, call := range calls {
				err := call(t.Context(), c)
				if err == nil || len(err.Error()) > 5000 {
					t.Errorf("%s: an error of %d bytes", name, len(err.Error()))
				} else if strings.ToValidUTF8(err.Error(), "") != err.Error() {
					t.Errorf("%s: a character is cut: %s", name, err)
				}
			}
		}
	})
}
