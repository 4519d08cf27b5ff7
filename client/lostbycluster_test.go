package client

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"fencepost/scripts/testkit/bubble"
)

// The work must not go on until the next renewal, when a write has already shown that the lease is gone.
func TestAStaleWriteEndsItsLease(t *testing.T) {
	for name, write := range map[string]func(context.Context, *Client, *Lease) error{
		"put": func(ctx context.Context, c *Client, l *Lease) error {
			_, err := c.Put(ctx, "k", nil, l.Guard(Latest))
			return err
		},
		"txn": func(ctx context.Context, _ *Client, l *Lease) error {
			_, err := l.Txn(ctx, Held, DeleteOp("k"))
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				_, nodes := newCluster(t)
				c, _ := connect(t, nodes)
				l := mustAcquire(t, c, "a")
				must(c.Release(t.Context(), "a", l.Token())) // as an admin would
				err := write(t.Context(), c, l)
				_, refused := errors.AsType[*Error](err)
				_, lost := errors.AsType[*LostError](err)
				if !refused || !lost || !errors.Is(err, ErrStale) {
					t.Errorf("got %v, want ErrStale and a *LostError", err)
				}
				if !errors.Is(context.Cause(l.Context()), ErrLost) {
					t.Errorf("the lease has %v, want ErrLost", l.Err())
				}
			})
		})
	}
}

func TestARefusalThatIsNotAboutTheLeaseLeavesItHeld(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, _ := connect(t, nodes)
		ctx := t.Context()
		former := mustAcquire(t, c, "a")
		if err := former.Release(ctx); err != nil {
			t.Fatal(err)
		}
		l, shared := mustAcquire(t, c, "a"), mustAcquire(t, c, "shared", Slots(2))
		must(c.Put(ctx, "open", nil, Write{Token: shared.Token(), Guard: Held, Open: true}))
		otherToken := l.Guard(Held)
		otherToken.Token = former.Token()

		_, belowWatermark := c.Put(ctx, "open", nil, l.Guard(Held))
		_, notItsToken := c.Put(ctx, "k", nil, otherToken)
		_, wrongGuard := c.Put(ctx, "k", nil, shared.Guard(Latest))
		if !errors.Is(belowWatermark, ErrStale) || !errors.Is(notItsToken, ErrStale) || wrongGuard == nil {
			t.Fatalf("got %v, %v and %v; want three refusals", belowWatermark, notItsToken, wrongGuard)
		}
		mustHold(t, l)
		mustHold(t, shared)
	})
}

func TestAWaiterQueuesAgainIfItsGrantIsUseless(t *testing.T) {
	for name, first := range map[string]fault{
		"the lease had ended":     says(refuse(409, `{"status":409,"code":"lease_lost","reason":"expired"}`)),
		"the grant came too late": slow(1500 * time.Millisecond),
	} {
		for wait, want := range map[time.Duration]error{0: ErrLost, time.Minute: nil} {
			t.Run(name+"/"+wait.String(), func(t *testing.T) {
				bubble.Test(t, func(t *testing.T) {
					_, nodes := newCluster(t)
					c, net := connect(t, nodes)
					var landed atomic.Bool
					net.set(only("/acquire", func(w http.ResponseWriter, r *http.Request, node http.Handler) {
						if landed.CompareAndSwap(false, true) {
							first(w, r, node)
							return
						}
						node.ServeHTTP(w, r)
					}))
					l, err := c.Acquire(t.Context(), "a", TTL(time.Second), Wait(wait))
					if !errors.Is(err, want) {
						t.Fatalf("got %v, want %v", err, want)
					}
					if sent := net.requests("/acquire"); err == nil && (l.Err() != nil || len(sent) != 2 || sent[0].key == sent[1].key) {
						t.Errorf("the lease has %v after %+v", l.Err(), sent)
					}
				})
			})
		}
	}
}

// No grant can ever be in time, so waiting for another would hide the mistake.
func TestAMarginAboveTheTTLEndsAnEndlessWait(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, net := connect(t, nodes, WithMargin(time.Minute))
		_, err := c.Acquire(within(t, time.Minute), "a", TTL(time.Second), Wait(Forever))
		if !errors.Is(err, ErrLost) || len(net.requests("/acquire")) != 1 {
			t.Errorf("got %v after %d acquires", err, len(net.requests("/acquire")))
		}
	})
}
