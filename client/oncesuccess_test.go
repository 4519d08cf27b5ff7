package client

import (
	"context"
	"errors"
	"testing"
	"time"

	"fencepost/scripts/testkit/bubble"
)

func TestASuccessIsRetriedWhileItsLeaseLasts(t *testing.T) {
	const s, never = time.Second, time.Hour
	away := says(noLeader)
	for name, tt := range map[string]struct {
		fault                 fault
		ttl, outage, deadline time.Duration
		options               []Option
		want                  error
		takes                 time.Duration
	}{
		"no majority":            {away, 120 * s, 80 * s, never, nil, nil, 80 * s},
		"lost answers":           {answerLost, 120 * s, 80 * s, never, nil, nil, 80 * s},
		"the lease ends":         {away, 120 * s, never, never, nil, ErrUnavailable, 108 * s},
		"the lease ends early":   {away, 5 * s, never, never, nil, ErrUnavailable, DefaultPatience},
		"five minutes":           {reset, never, never, never, nil, ErrUnknown, 300 * s},
		"the context ends":       {away, never, never, 60 * s, nil, ErrUnavailable, 60 * s},
		"the context ends early": {away, never, never, s, nil, ErrUnavailable, DefaultPatience},
		"a patience":             {away, never, never, never, []Option{WithPatience(DefaultPatience)}, ErrUnavailable, DefaultPatience},
		"a long patience":        {away, 5 * s, never, never, []Option{WithPatience(400 * s)}, ErrUnavailable, 400 * s},
		"a connect timeout":      {away, never, never, never, []Option{WithConnectTimeout(60 * s)}, ErrUnavailable, 60 * s},
		"no retries":             {away, never, never, never, []Option{WithoutRetry()}, ErrUnavailable, 0},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				_, nodes := newCluster(t)
				c, network := connect(t, nodes, tt.options...)
				ctx, cancel := context.WithTimeout(t.Context(), tt.deadline)
				defer cancel()
				defer time.AfterFunc(tt.outage, func() { network.set(nil) }).Stop()
				began := time.Now()
				_, _, err := c.DoOnce(ctx, "job", Once{For: "a"}, func(context.Context, *Lease, OnceRun) error {
					network.set(tt.fault)
					return nil
				}, TTL(tt.ttl))
				took := time.Since(began)
				if !errors.Is(err, tt.want) || took < tt.takes || took > tt.takes+cleanupTimeout+2*s {
					t.Errorf("got %v after %s, want %v after %s", err, took, tt.want, tt.takes)
				}
			})
		})
	}
}

func TestARejectionLeavesTheOutcomeOfASuccessUnknown(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		_, nodes := newCluster(t)
		c, network := connect(t, nodes)
		forbidden := says(refuse(403, `{"title":"forbidden","status":403,"code":"forbidden"}`))
		defer time.AfterFunc(time.Second, func() { network.set(forbidden) }).Stop()
		_, _, err := c.DoOnce(t.Context(), "job", Once{For: "a"}, func(context.Context, *Lease, OnceRun) error {
			network.set(answerLost)
			return nil
		}, TTL(time.Hour))
		if !errors.Is(err, ErrNotRecorded) || !errors.Is(err, ErrUnknown) {
			t.Errorf("got %v, want an unknown outcome", err)
		}
	})
}
