package client

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"time"
)

var notFound = refuse(404, `{"title":"Not found","status":404,"code":"not_found"}`)

// A node remembers the outcome of a write under its key, so its 404 speaks for the lost attempt, too.
func TestP10_ANodes404SettlesAnUnknownWrite(t *testing.T) {
	for name, write := range map[string]func(context.Context, *Client) error{
		"put": func(ctx context.Context, c *Client) error {
			_, err := c.Put(ctx, "k", nil, Write{Token: 5})
			return err
		},
		"move": func(ctx context.Context, c *Client) error { return c.Open(ctx, "k", LeaseToken{"a", 5}) },
	} {
		t.Run(name, func(t *testing.T) {
			err := write(within(t, time.Minute), newClient(t, []string{newNode(t, cut, notFound).URL}))
			if !errors.Is(err, ErrNotFound) || errors.Is(err, ErrUnknown) {
				t.Errorf("got %v, want ErrNotFound", err)
			}
			proxy := newNode(t, cut, http.NotFound)
			checkOutcome(t, write(within(t, time.Minute), newClient(t, []string{proxy.URL})), ErrUnknown)
		})
	}
}

func TestP10_A404ForARepeatedRemovalMeansDone(t *testing.T) {
	ctx := within(t, time.Minute)
	if err := newClient(t, []string{newNode(t, cut, notFound).URL}).RemoveMember(ctx, "n4", false); err != nil {
		t.Errorf("after a lost answer: got %v, want nil", err)
	}
	if err := newClient(t, []string{newNode(t, notFound).URL}).RemoveMember(ctx, "n4", false); !errors.Is(err, ErrNotFound) {
		t.Errorf("at the first attempt: got %v, want ErrNotFound", err)
	}
}

// A node's only success is 200. Another 2xx comes from a proxy, which may have passed the write on.
func TestP10_AnotherSuccessThan200IsUnknown(t *testing.T) {
	accepted := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusAccepted) }
	c := newClient(t, []string{newNode(t, accepted).URL}, WithoutRetry(), WithAttemptTimeout(time.Minute))
	_, err := c.Put(t.Context(), "k", nil, Write{Token: 5})
	checkOutcome(t, err, ErrUnknown)
}
