package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"fencepost/scripts/testkit/bubble"
)

func TestRunCampaignsAgainOnceLeadHasReturnedAfterALoss(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster, nodes := newCluster(t)
		c, network := connect(t, nodes)
		e := NewElection(c, "e", TTL(ttl))
		var tokens []uint64
		err := e.Run(WithIdempotencyKey(t.Context(), "for-one-call"), "v", func(ctx context.Context, l *Lease) error {
			tokens = append(tokens, l.Token())
			if len(tokens) == 2 {
				return nil
			}
			network.set(blackHole)
			<-ctx.Done()
			network.set(nil)
			sleep(time.Minute)
			if held, waiters := cluster.Held(); held != 0 || waiters != 0 {
				t.Errorf("while lead still runs, %d hold and %d wait", held, waiters)
			}
			if _, err := e.Campaign(t.Context(), "v"); err == nil {
				t.Error("a second campaign has won beside Run")
			}
			network.set(reset)
			time.AfterFunc(time.Hour, func() { network.set(nil) })
			return errors.New("a driver's own error for a cancelled context")
		})
		if err != nil || len(tokens) != 2 || tokens[1] <= tokens[0] {
			t.Errorf("led with the tokens %v, and returned %v", tokens, err)
		}
	})
}

func TestRunPausesAfterAnOutageOrAStaleToken(t *testing.T) {
	for _, failure := range []error{&OutcomeError{}, &OutcomeError{Unknown: true}, &Error{Code: CodeStaleToken}, &LostError{Reason: LostDeadline}} {
		bubble.Test(t, func(t *testing.T) {
			_, nodes := newCluster(t)
			c, _ := connect(t, nodes)
			terms := 0
			err := NewElection(c, "e").Run(within(t, 10*time.Second), "v", func(context.Context, *Lease) error {
				terms++
				if terms > 100 {
					return errors.New("no pause")
				}
				return fmt.Errorf("save: %w", failure)
			})
			if err != nil && !errors.Is(err, failure) || terms < 10 || terms > 21 {
				t.Errorf("after %v: %d terms in ten seconds, and then %v", failure, terms, err)
			}
		})
	}
}

func TestRunKeepsTheLeaseUntilLeadHasFinished(t *testing.T) {
	stopped, failed := errors.New("a signal"), errors.New("the checkpoint failed")
	for returned, want := range map[error]error{nil: nil, context.Canceled: nil, stopped: nil, failed: failed, ErrUnknown: ErrUnknown} {
		bubble.Test(t, func(t *testing.T) {
			cluster, nodes := newCluster(t)
			c, _ := connect(t, nodes)
			ctx, stop := context.WithCancelCause(t.Context())
			err := NewElection(c, "e", TTL(ttl)).Run(ctx, "v", func(ctx context.Context, l *Lease) error {
				stop(stopped)
				<-ctx.Done()
				sleep(10 * ttl)
				if _, err := c.Put(l.Context(), "checkpoint", nil, l.Guard(Held)); err != nil {
					t.Errorf("the last write: %v", err)
				}
				return returned
			})
			if held, _ := cluster.Held(); err != want || held != 0 {
				t.Errorf("lead returned %v: got %v with %d leases held, want %v", returned, err, held, want)
			}
		})
	}
}

func TestRunResignsAndPassesOnAResultOrAPanic(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster, nodes := newCluster(t)
		c, _ := connect(t, nodes)
		e := NewElection(c, "e")
		run := func(lead func() error) (result any) {
			defer func() {
				if p := recover(); p != nil {
					result = p
				}
			}()
			return e.Run(within(t, time.Minute), "v", func(context.Context, *Lease) error { return lead() })
		}
		for want, lead := range map[any]func() error{
			nil:              func() error { return nil },
			ErrMismatch:      func() error { return ErrMismatch },
			context.Canceled: func() error { return context.Canceled },
			"broken":         func() error { panic("broken") },
		} {
			began := time.Now()
			got := run(lead)
			if held, _ := cluster.Held(); got != want || held != 0 || time.Since(began) > time.Second {
				t.Errorf("got %v after %s with %d leases held, want %v", got, time.Since(began), held, want)
			}
		}
	})
}

func TestRunEndsWithItsContextARefusalOrItsClient(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		cluster, nodes := newCluster(t)
		c, _ := connect(t, nodes)
		mustAcquire(t, c, "held")
		closeClient := func(ctx context.Context, _ *Lease) error {
			c.Close()
			return context.Cause(ctx)
		}

		err := NewElection(c, "held").Run(within(t, time.Hour), "v", closeClient)
		sleep(time.Second)
		if _, waiters := cluster.Held(); err != nil || waiters != 0 {
			t.Errorf("a standby: got %v, and %d wait", err, waiters)
		}
		err = NewElection(c, "a//b").Run(within(t, time.Hour), "v", closeClient)
		if refusal, ok := errors.AsType[*Error](err); !ok || refusal.Code != CodeInvalidRequest {
			t.Errorf("a bad name: got %v", err)
		}
		wary, _ := connect(t, nodes, WithMargin(ttl))
		err = NewElection(wary, "e", TTL(ttl)).Run(within(t, time.Minute), "v", closeClient)
		if err == nil || !strings.Contains(err.Error(), "margin must be shorter than the TTL") {
			t.Errorf("a margin as long as the TTL: got %v", err)
		}
		if err := NewElection(c, "e").Run(within(t, time.Hour), "v", closeClient); !errors.Is(err, ErrClosed) {
			t.Errorf("a closed client: got %v", err)
		}
	})
}
