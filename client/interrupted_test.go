package client

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/bubble"
)

func TestAnInterruptedWaitNamesItsContextFirst(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		holder, _ := connect(t, nodes)
		mustAcquire(t, holder, "e")
		c, _ := connect(t, nodes)
		for _, wait := range []func(context.Context) (*Lease, error){
			func(ctx context.Context) (*Lease, error) { return c.Acquire(ctx, "e", Wait(time.Hour)) },
			func(ctx context.Context) (*Lease, error) { return NewElection(c, "e").Campaign(ctx, "v") },
		} {
			check := func(ctx context.Context, outcome error, text string) {
				t.Helper()
				_, err := wait(ctx)
				checkOutcome(t, err, outcome)
				if !errors.Is(err, ctx.Err()) || !strings.HasPrefix(err.Error(), text) {
					t.Errorf("got %q, want %q", err, text)
				}
			}
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Minute, cancel)
			check(ctx, ErrUnknown, "context canceled: acquire e: the wait was ended")
			check(ctx, ErrUnavailable, "context canceled: acquire e: nothing was changed")
			check(within(t, time.Minute), ErrUnknown, "context deadline exceeded: acquire e: the wait was ended")
		}
	})
}

func TestAWaitShorterThanTheDeadlineTellsHeldFromDown(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		holder, _ := connect(t, nodes)
		mustAcquire(t, holder, "e")
		c, network := connect(t, nodes)
		acquire := func(wait time.Duration) error {
			_, err := c.Acquire(within(t, 10*time.Second), "e", Wait(wait))
			return err
		}

		if err := acquire(7 * time.Second); !errors.Is(err, ErrHeld) {
			t.Errorf("held: got %v", err)
		}
		network.set(blackHole)
		for wait, want := range map[time.Duration]string{
			0:                "it may have happened",
			7 * time.Second:  "it may have happened",
			10 * time.Second: "the wait was ended",
		} {
			err := acquire(wait)
			checkOutcome(t, err, ErrUnknown)
			if !strings.Contains(err.Error(), want) {
				t.Errorf("down, with a wait of %s: got %q, want %q", wait, err, want)
			}
		}
	})
}
